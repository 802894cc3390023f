"""`--storage-opt size=` on XFS and ext4 with project quotas, which Debian's kernel has (`script/vm`)."""

import io
import shutil
import subprocess
import tarfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from lab.wait import until
from tests.integration.shoald import NEWEST, Api, running
from worker.engine.syscalls import projectquota

pytestmark = pytest.mark.skipif(not shutil.which("mkfs.xfs"), reason="needs project quotas and xfsprogs: script/vm")
MIB = 1 << 20
LIMITED = {"StorageOpt": {"size": "8m"}}
FILE_SYSTEMS = {"xfs": ("mkfs.xfs", "-q"), "ext4": ("mkfs.ext4", "-q", "-O", "quota,project")}
FILL = "dd if=/dev/zero of=/big bs=64k count=320 2>&1 | head -1; stat -c %s /big"


@pytest.fixture(scope="module", params=FILE_SYSTEMS)
def disk(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    place = tmp_path_factory.mktemp("quota")
    image, mounted = place / "image", place / "mounted"
    mounted.mkdir()
    with image.open("wb") as file:
        file.truncate(400 * MIB)
    subprocess.run([*FILE_SYSTEMS[request.param], image], check=True)
    subprocess.run(["modprobe", "-a", "loop", "xfs", "quota_v2"], check=True)
    subprocess.run(["mount", "-o", "loop,prjquota", image, mounted], check=True)
    yield mounted
    subprocess.run(["umount", "--lazy", mounted], check=True)


@pytest.fixture(scope="module")
def api(disk: Path) -> Iterator[Api]:
    with running("--data-root", str(disk / "shoal")) as found:
        yield found.at(NEWEST)


def written(api: Api, container: str) -> tuple[bool, int]:
    """Whether 20 MiB were refused, and how many MiB fitted."""
    said, size = api.exec(container, "sh", "-c", FILL)[1].splitlines()
    return "No space left" in said or "quota exceeded" in said, round(int(size) / MIB)


def test_each_container_has_its_own_limit(api: Api) -> None:
    small, large, plain = api.run(host=LIMITED), api.run(host={"StorageOpt": {"Size": "12m"}}), api.run()
    assert [written(api, container_id) for container_id in (small, large, plain)] == [
        (True, 8),
        (True, 12),
        (False, 20),
    ]
    assert api.exec(small, "df", "-k", "/")[1].splitlines()[1].split()[1] == "8192"
    assert api.inspect(small)["HostConfig"]["StorageOpt"] == {"size": "8m"}


def test_a_full_container_restarts_and_can_free_space(api: Api) -> None:
    container = api.run(host=LIMITED)
    api.exec(container, "sh", "-c", "echo changed >>/etc/passwd; dd if=/dev/zero of=/big bs=4k")
    api.ok("POST", f"/containers/{container}/restart", t=0)
    assert api.exec(container, "sh", "-c", "rm /big && echo hi >/small && tail -1 /etc/passwd") == (0, "changed\n")
    assert written(api, container) == (True, 8)


def test_the_limit_covers_docker_cp_but_not_volumes_logs_or_commits(api: Api) -> None:
    script = "dd if=/dev/zero of=/v/big bs=1M count=20 && dd if=/dev/zero of=/six bs=1M count=6 && seq 100000"
    container = api.run("", "sh", "-c", script, host=LIMITED | {"Binds": ["data:/v"]})
    assert api.ok("POST", f"/containers/{container}/wait")["StatusCode"] == 0
    assert api("GET", f"/containers/{container}/logs", stdout=1, tail=1).body.endswith(b"100000\n")
    image = api.ok("POST", "/commit", container=container)["Id"]
    assert api.output("stat", "-c", "%s", "/six", Image=image) == f"{6 * MIB}\n"
    archive, member = io.BytesIO(), tarfile.TarInfo("copied")
    member.size = 4 * MIB
    with tarfile.open(fileobj=archive, mode="w") as tar:
        tar.addfile(member, io.BytesIO(b"x" * member.size))
    refused = api("PUT", f"/containers/{container}/archive", archive.getvalue(), path="/")
    assert refused.status >= 400
    assert "space" in refused.message.lower() or "quota" in refused.message.lower(), refused.message


def test_removal_frees_the_project_and_spares_that_of_the_data_root(api: Api, disk: Path) -> None:
    containers, administrators = disk / "shoal/containers", (1 << 30) + 5
    projectquota.assign(containers, administrators)
    projectquota.set_limit(disk, administrators, 100 * MIB)
    limited, plain = api.create(host=LIMITED), api.create()
    project = projectquota.project_of(containers / limited / "upper")
    assert projectquota.get_limit(disk, project) == 8 * MIB
    for container in (plain, limited):
        api.ok("DELETE", f"/containers/{container}")
    until(lambda: not (containers / plain).exists() and projectquota.is_unused(disk, project), timeout_s=120, what="it")
    assert projectquota.get_limit(disk, administrators) == 100 * MIB


def test_invalid_sizes_are_refused(api: Api) -> None:
    for size, expected in (("lots", "invalid size: 'lots'"), ("-1", "invalid size"), ("10k", "at least 1MiB")):
        body = {"Image": "busybox", "Cmd": ["true"], "HostConfig": {"StorageOpt": {"size": size}}}
        refused = api("POST", "/containers/create", body)
        assert refused.status == 400, refused.message
        assert expected in refused.message, refused.message
