"""The restore of a whole site from an S3 server, beside a plain `restic restore` of its volume on the same host.

It needs the program `minio` in the PATH, which runs on the lab's registry host. The volume has random data. Each turn
restores onto a new host, first with plain restic and then with Shoal, or the other way round. Both times include the
flush. Shoal's is that of the whole command, until the service runs.
"""

import contextlib
import os
import shutil
import signal
import statistics
import subprocess
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

from benchmarks.results import keep
from lab import hosts, swarm
from lab.lab import Lab, running
from lab.paths import VENV_BIN, LabError
from lab.wait import until
from tests.support.volumes import docker

S3_PORT = 9000
USER, PASSWORD = "benchmark", "benchmark-password"
CREDENTIALS = f"RESTIC_PASSWORD=benchmark\nAWS_ACCESS_KEY_ID={USER}\nAWS_SECRET_ACCESS_KEY={PASSWORD}\n"
FILE_MB = 100
SHOAL = str(VENV_BIN / "shoal")


def checked(lab: Lab, host: str, *argv: str) -> str:
    done = lab.run(host, *argv, timeout_s=3600)
    if done.returncode:
        raise LabError(done.stdout + done.stderr)
    return done.stdout


@contextlib.contextmanager
def s3_server(lab: Lab) -> Iterator[str]:
    """Yields the location of a repository."""
    if (minio := shutil.which("minio")) is None:
        raise LabError("minio is not in the PATH (conda-forge has it as minio-server)")
    address = f"{lab.host('registry').address}:{S3_PORT}"
    settings = [f"MINIO_ROOT_USER={USER}", f"MINIO_ROOT_PASSWORD={PASSWORD}", "MINIO_BROWSER=off", "MINIO_UPDATE=off"]
    argv = ["env", "HOME=/var/lib", *settings, minio, "server", "--quiet", f"--address={address}", "/var/lib/s3"]
    process = subprocess.Popen(lab.command("registry", argv), env=lab.environment(), start_new_session=True)
    try:
        health = f"http://{address}/minio/health/ready"
        until(lambda: lab.run("m1", "curl", "-sf", health).returncode == 0, timeout_s=60, what="the S3 server")
        yield f"s3:http://{address}/site"
    finally:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def in_task(lab: Lab, host: str, script: str) -> str:
    container = docker(lab, host, "ps", "-q", "--filter=name=db").strip()
    return lab.docker(host, "exec", container, "sh", "-c", script, timeout_s=3600)


def destroy(lab: Lab, host: str) -> None:
    lab.power_off(host)
    shutil.rmtree(hosts.host_lib(lab.name, host))


def back_up(lab: Lab, directory: Path, source: list[str], size_mb: int) -> str:
    """Returns the checksums of the volume's files."""
    swarm.form(lab, members=["m1"])
    (build := directory / "build").mkdir()
    (build / "Dockerfile").write_text("FROM busybox\nRUN date >/built\n")
    lab.docker("m1", "build", "-t", "db", str(build))
    checked(lab, "m1", SHOAL, "site", "set", *source, "--yes")
    options = ("--name=db", "--init", "--mount=source=data,target=/data", "--label=shoal.backup=@yearly")
    docker(lab, "m1", "service", "create", *options, "db", "sleep", "1d")
    files = max(size_mb // FILE_MB, 1)
    in_task(lab, "m1", f"for n in $(seq {files}); do dd if=/dev/urandom of=/data/$n bs=1M count={FILE_MB}; done")
    checked(lab, "m1", SHOAL, "volume", "backup", "db")
    checked(lab, "m1", SHOAL, "site", "backup")
    return in_task(lab, "m1", "md5sum /data/*")


def plain_restore(lab: Lab, host: str, location: str) -> float:
    restic = f"restic -q --no-cache -r {location} restore --tag shoal latest --target /var/lib/plain"
    began = time.monotonic()
    checked(lab, host, "env", *CREDENTIALS.split(), "sh", "-c", f"{restic} && sync -f /var/lib/plain")
    took = time.monotonic() - began
    checked(lab, host, "sh", "-c", "rm -r /var/lib/plain; sync -f /var/lib")
    return took


def site_restore(lab: Lab, host: str, source: list[str]) -> float:
    began = time.monotonic()
    checked(lab, host, SHOAL, "site", "restore", *source, "--rehearsal", "--yes")
    return time.monotonic() - began


def run(*, size_mb: int, turns: int) -> None:
    samples: dict[str, list[float]] = defaultdict(list)
    with (
        tempfile.TemporaryDirectory() as temporary,
        running(f"site{os.getpid()}", managers=1 + turns) as lab,
        s3_server(lab) as location,
    ):
        directory = Path(temporary)
        (directory / "backup.env").write_text(CREDENTIALS)
        source = [f"--repository={location}", f"--credentials={directory}/backup.env", f"--key-file={directory}/key"]
        checksums = back_up(lab, directory, source, size_mb)
        destroy(lab, "m1")
        for turn in range(turns):
            host = f"m{turn + 2}"
            swarm.form(lab, members=[host])
            samples["load average before"].append(os.getloadavg()[0])
            if turn % 2 == 0:
                samples["restic restore, s"].append(plain_restore(lab, host, location))
            samples["shoal site restore, s"].append(site_restore(lab, host, source))
            if turn % 2 == 1:
                samples["restic restore, s"].append(plain_restore(lab, host, location))
            samples["load average after"].append(os.getloadavg()[0])
            if in_task(lab, host, "md5sum /data/*") != checksums:
                raise LabError("the restored files differ")
            destroy(lab, host)
    for name, values in samples.items():
        print(f"{name:<30}{statistics.median(values):>8.2f}   ({', '.join(f'{value:.2f}' for value in values)})")
    print(f"kept in {keep('site', {'size_mb': size_mb, **samples})}")
