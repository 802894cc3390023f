"""Which host builds the package, and which hosts get that build."""

import contextlib
import io
import subprocess
import tarfile

import pytest

from api.errors import Upstream
from cli.swarm.nodes import buildcache, packages


class FakeHost(contextlib.AbstractContextManager):
    """Its build is its name. The part of the name before a dot is its platform."""

    def __init__(self, name):
        self.name, self.file = name, b""

    def __exit__(self, *_):
        pass

    def run(self, script, *_, what, stdin=b""):
        if script == packages._BUILD:
            if self.name == "broken":
                raise Upstream(what)
            self.file = self.name.encode()
        elif script == packages._UPLOAD:
            self.file = stdin
        return self.name.rpartition(".")[0] if script == packages._PLATFORM else ""

    def attempt_script(self, script):
        return subprocess.CompletedProcess(script, 0, self.file)


@pytest.fixture
def install(tmp_path, monkeypatch):
    """Returns the name of the host whose build was installed."""
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    monkeypatch.setattr(packages, "Host", FakeHost)
    monkeypatch.setattr(packages, "package_version", lambda: "1.dirty")

    def run(name, builder="", swarm="one", code=b"a", managers=("m1", "m2")):
        with tarfile.open(fileobj=(packed := io.BytesIO()), mode="w") as tar:
            member = tarfile.TarInfo("main.py")
            member.size = len(code)
            tar.addfile(member, io.BytesIO(code))
        monkeypatch.setattr(packages, "build_archive", packed.getvalue)
        known = {manager: buildcache.Manager(f"{swarm}-{manager}", manager) for manager in managers}
        packages.Offer(host := FakeHost(name), None).install(list(known.values()), builder=known.get(builder))
        return host.file.decode()

    return run


def test_only_the_build_of_a_manager_reaches_other_hosts(install):
    assert [install("w1"), install("w2")] == ["w1", "w2"]
    assert [install("w1", builder="m1"), install("w2"), install("m2", builder="m2")] == ["m1"] * 3
    assert install("w3", managers=["m2"]) == "w3"


def test_a_worker_builds_its_own_package_if_the_manager_fails(install):
    assert install("w1", builder="broken", managers=["broken"]) == "w1"


def test_another_swarm_source_or_platform_gets_another_build(install):
    assert install("m1", builder="m1") == install("w1") == "m1"
    assert install("w1", swarm="two") == install("w1", code=b"b") == "w1"
    assert install("arm.w1", builder="m1") == "arm.w1"


def test_the_cache_is_bounded_and_may_be_damaged_or_unwritable(install, tmp_path, monkeypatch):
    for number in range(6):
        install("m1", builder="m1", swarm=str(number))
    kept = list(tmp_path.rglob("*.deb"))
    assert len(kept) == buildcache.KEPT_MAX
    for path in kept:
        path.write_bytes(b"m")
    assert install("w1", swarm="5") == "w1"
    monkeypatch.setenv("XDG_CACHE_HOME", str(kept[0]))
    assert install("m1", builder="m1") == "m1"
