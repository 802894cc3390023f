"""`shoal volume` on a host without a swarm, against real SFTP and S3 servers."""

import base64
import contextlib
import json
import os
import subprocess
import sys

import pytest

from lab.paths import ROOT
from tests.integration.runtime.test_userns import OWN_ETC
from tests.integration.shoald import running
from tests.integration.sshhost import PORT, SSHD, SshHost
from tests.integration.volumes.test_backups import location, plain_restic, template
from tests.site import packages
from tests.support import programs
from tests.support.privateca import issue_certificate
from tests.support.waiting import until

__all__ = ["location", "template"]

pytestmark = pytest.mark.root
S3_CREDENTIALS = "RESTIC_PASSWORD=secret\nAWS_ACCESS_KEY_ID=user\nAWS_SECRET_ACCESS_KEY=password\n"


def volume(api, *words):
    argv = [sys.executable, "-m", "cli", "volume", *map(str, words), "-H", f"unix://{api.path}"]
    return subprocess.run(argv, capture_output=True, text=True, cwd=ROOT, check=False)


def data(api, name):
    return f"/proc/{api.pid}/root{api.ok('GET', f'/volumes/{name}')['Mountpoint']}/file"


def check_round_trip(api, repository, credentials):
    api.ok("POST", "/volumes/create", {"Name": "data"})
    with open(data(api, "data"), "w") as file:
        file.write("content")
    source = ("--repository", repository, "--credentials", credentials)
    for command in (("backup", "shop", "--volume", "data", "--keep", "last=1"), ("restore", "shop", "--to", "again")):
        done = volume(api, *command, *source)
        assert done.returncode == 0, done.stderr
    with open(data(api, "again")) as file:
        assert file.read() == "content"
    assert "never overwritten" in volume(api, "restore", "shop", "--to", "data", *source).stderr
    assert [row["Name"] for row in json.loads(volume(api, "ls", "--json").stdout)["Volumes"]] == ["again", "data"]


def test_the_time_of_a_snapshot_has_a_fraction_only_in_the_response_to_its_backup(location):
    credentials = base64.b64encode(b"RESTIC_PASSWORD=secret").decode()
    body = {"Name": "shop", "Repository": str(location), "Credentials": credentials}
    with running() as api:
        api.ok("POST", "/volumes/create", {"Name": "data"})
        (made,) = api.ok("POST", "/swarm/volumes/backup", body | {"Volumes": ["data"]})
        (listed,) = api.ok("POST", "/swarm/volumes/snapshots", body)
    seconds, _ = made["Time"].split(".")
    assert listed["Time"] == f"{seconds}Z"


def test_a_volume_of_a_stopped_container_is_replaced_and_stays_in_use(tmp_path):
    (repository := tmp_path / "repository").mkdir()
    (credentials := tmp_path / "backup.env").write_text("RESTIC_PASSWORD=secret")
    with running() as api:
        check_round_trip(api, repository, credentials)
        body = {"Image": "busybox", "Cmd": ["sleep", "1d"], "HostConfig": {"Binds": ["data:/data"]}}
        container = api.ok("POST", "/containers/create", body)["Id"]
        api.ok("POST", f"/containers/{container}/start")
        restore = ("restore", "shop", "--replace", "--yes", "--repository", repository, "--credentials", credentials)
        assert "uses the volume" in volume(api, *restore).stderr
        api.ok("POST", f"/containers/{container}/kill")
        api.ok("POST", f"/containers/{container}/wait")
        assert "The replaced data is kept as data.old-" in volume(api, *restore).stdout
        assert "data" not in api.ok("POST", "/volumes/prune")["VolumesDeleted"]
        api.ok("POST", f"/containers/{container}/start")


@pytest.mark.skipif(not SSHD.exists(), reason="openssh-server is not in .tools: run script/bootstrap --test")
def test_backup_to_an_sftp_repository(tmp_path):
    repository, credentials = f"sftp://root@localhost:{PORT}/{tmp_path}/repository", tmp_path / "backup.env"
    (tmp_path / "banner").write_text("Welcome.\nThis server is for backups.\n")
    with running() as api, SshHost(api, tmp_path, f"Banner {tmp_path}/banner").serving():
        key, known = (tmp_path / "user").read_text(), (tmp_path / "known").read_text()
        credentials.write_text(f"RESTIC_PASSWORD=secret\nSSH_KNOWN_HOSTS={known}{key}")
        check_round_trip(api, repository, credentials)
        credentials.write_text(f"RESTIC_PASSWORD=other\nSSH_KNOWN_HOSTS={known}{key}")
        refused = volume(api, "backups", "--repository", repository, "--credentials", credentials)
        assert "wrong password" in refused.stderr
        another = f"[localhost]:{PORT} {(tmp_path / 'user.pub').read_text()}"
        credentials.write_text(f"RESTIC_PASSWORD=secret\nSSH_KNOWN_HOSTS={another}{key}")
        refused = volume(api, "backups", "--repository", repository, "--credentials", credentials)
        assert "Check the host, the key and SSH_KNOWN_HOSTS" in refused.stderr


@pytest.mark.skipif(not SSHD.exists(), reason="openssh-server is not in .tools: run script/bootstrap --test")
def test_sftp_with_the_ssh_configuration_of_the_host(tmp_path):
    """It names a key and known hosts at paths that the sandbox of restic lacks."""
    credentials = tmp_path / "backup.env"
    credentials.write_text("RESTIC_PASSWORD=secret\n")
    (tmp_path / "ssh_config").touch()
    before = f"mount --bind {tmp_path}/ssh_config /etc/ssh/ssh_config; "
    with running(before=before) as api, SshHost(api, tmp_path).serving():
        check_round_trip(api, f"sftp://root@localhost:{PORT}/{tmp_path}/repository", credentials)


def test_a_host_on_which_bubblewrap_cannot_run(tmp_path):
    repository = tmp_path / "repository"
    plain_restic(repository, "init")
    (credentials := tmp_path / "backup.env").write_text("RESTIC_PASSWORD=secret")
    (tmp_path / "bwrap").write_text("#!/bin/sh\necho 'bwrap: pivot_root: Invalid argument' >&2; exit 1\n")
    (tmp_path / "bwrap").chmod(0o755)
    with running(before=f"PATH={tmp_path}:$PATH; ") as api:
        listed = volume(api, "backups", "--repository", repository, "--credentials", credentials)
        assert listed.returncode == 1
        assert "pivot_root: Invalid argument" in listed.stderr


@pytest.fixture(scope="module")
def minio(tmp_path_factory):
    if not packages.has_micromamba():
        pytest.skip("micromamba is missing: it fetches MinIO from conda-forge")
    directory = tmp_path_factory.mktemp("minio")
    channel = ("--override-channels", "-c", "conda-forge", "--root-prefix", directory / "mamba")
    create = ("micromamba", "create", "--yes", *channel, "--prefix", directory / "env", "minio-server")
    packages.run(*create, env={"MAMBA_REGISTER_ENVS": "false"})
    return directory / "env/bin/minio"


@contextlib.contextmanager
def serving_s3(api, minio, directory):
    """The server uses TLS if `directory/tls` has a certificate."""
    account = {
        "MINIO_ROOT_USER": "user",
        "MINIO_ROOT_PASSWORD": "password",
        "MINIO_UPDATE": "off",
        "HOME": str(directory),
    }
    enter = ["nsenter", "-t", str(api.pid), "--net"]
    options = ["--address", "127.0.0.1:9000", "--certs-dir", directory / "tls"]
    serve = [*enter, minio, "server", *options, directory / "buckets"]
    with (
        (directory / "log").open("w") as log,
        subprocess.Popen(serve, env=os.environ | account, stdout=log, stderr=log) as server,
    ):
        try:
            until(lambda: "API:" in (directory / "log").read_text(), what="MinIO")
            yield
        finally:
            server.kill()


@pytest.mark.parametrize("release", ["installed", "trixie"])
def test_backup_to_an_s3_repository(minio, tmp_path, release):
    """The bucket does not exist yet."""
    (credentials := tmp_path / "backup.env").write_text(S3_CREDENTIALS)
    before = "" if release == "installed" else f"PATH={programs.debian(release, 'restic')}/usr/bin:$PATH; "
    repository = "s3:http://127.0.0.1:9000/backups"
    with running(before=before) as api, serving_s3(api, minio, tmp_path):
        check_round_trip(api, repository, credentials)
        credentials.write_text(S3_CREDENTIALS.replace("=user", "=other"))
        refused = volume(api, "backups", "--repository", repository, "--credentials", credentials)
        assert "Access Key Id you provided does not exist" in refused.stderr


def test_s3_with_a_private_authority_in_the_credentials_or_on_the_host(minio, tmp_path):
    issue_certificate(tmp_path / "tls")
    repository = "s3:https://127.0.0.1:9000/backups"
    credentials = tmp_path / "backup.env"
    credentials.write_text(S3_CREDENTIALS + (tmp_path / "tls/ca.crt").read_text())
    with running(before=OWN_ETC) as api, serving_s3(api, minio, tmp_path):
        check_round_trip(api, repository, credentials)
        credentials.write_text(S3_CREDENTIALS)
        list_backups = ("backups", "--repository", repository, "--credentials", credentials)
        assert "unknown authority" in volume(api, *list_backups).stderr
        os.symlink(tmp_path / "tls/ca.crt", f"/proc/{api.pid}/root/etc/ssl/certs/private-authority.pem")
        listed = volume(api, *list_backups)
        assert "shop" in listed.stdout, listed.stderr
