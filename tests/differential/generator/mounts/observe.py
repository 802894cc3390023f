"""Runs cases on one engine, and notes what the container sees and can write, and what is left on the host."""

import contextlib
import os
import re
import stat
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from lab import hosts
from lab.dockerd import load
from lab.lab import Lab
from lab.state import Engine
from tests.differential.generator.mounts import sources
from tests.differential.generator.mounts.cases import PARENT_OF_DATA_ROOT, Case, Mount
from tests.differential.generator.mounts.judge import Observation
from tests.integration.shoald import Api, split_frames

_PROBE = Path(__file__).with_name("probe.sh").read_text()
_HOST = f"""
mount --make-rshared /
mount -o remount,bind,suid,dev,exec /var/lib
echo games:{sources.FIRST_ID}:65536 >/run/ranges
mount --bind /run/ranges /etc/subuid; mount --bind /run/ranges /etc/subgid
"""
"""Mounts are shared, as under systemd. Those of the lab host still do not reach the machine. Sources
have the same flags on every machine."""
_NOT_OF_THE_CASE = re.compile(
    r"/|/sys/(?!class).*|/proc/(?!uptime|1/).*|/dev/(console|full|null|random|tty|urandom|zero)|.*/(docker|shoal)(/.*)?"
)
"""Mount points that depend on the kernel, on the runtime, or on the engine's own directories."""
_BIND_OPTIONS = {"only the top is read-only": "ReadOnlyNonRecursive", "not recursive": "NonRecursive"}


def observe(lab: str, engine: Engine, cases: Sequence[Case], program: Sequence[str] = ()) -> dict[str, Observation]:
    """Returns the observations by the names of the cases. `program` replaces the engine's."""
    observations = {}
    for is_remapped in (False, True):
        if chosen := [case for case in cases if case.is_remapped == is_remapped]:
            with _start_host(Lab(lab), engine, program, is_remapped=is_remapped) as host:
                observations |= {case.name: _run_case(host, case) for case in chosen}
    return observations


@contextlib.contextmanager
def _start_host(lab: Lab, engine: Engine, program: Sequence[str], *, is_remapped: bool) -> Iterator[Lab]:
    flags = ["--userns-remap=games"] if is_remapped else []
    lab.down()
    lab.up(managers=1, workers=0, engine=engine, registry=False, daemon_args=flags, start_engines=False)
    try:
        _run_script(lab, _HOST)
        lab.start("m1", program=program)
        load(lab.socket("m1"), sources.image_archive())
        yield lab
    finally:
        lab.down()


def _run_script(lab: Lab, script: str) -> None:
    hosts.run_in(lab.name, lab.host("m1"), ["sh", "-ec", f"umask 022\n{script}"])


def _run_case(lab: Lab, case: Case) -> Observation:
    api, init = Api(lab.socket("m1"), version="1.51"), lab.host("m1").init
    assert init is not None
    _run_script(lab, sources.FUNCTIONS + sources.build_script(case))
    before = _read_host(init.pid, case)
    logged = lab.log("m1").stat().st_size
    observation = _run_container(api, case)
    if b"Traceback" in lab.log("m1").read_bytes()[logged:]:
        observation["log"] = "has a traceback"
    after = _read_host(init.pid, case)
    for subject in before.keys() | after.keys():
        if before.get(subject) != after.get(subject):
            observation[subject] = after.get(subject, "removed")
    # Otherwise the parent of the data root would have the mounts of earlier cases.
    if points := _read_mount_points(init.pid, case):
        _run_script(lab, "\n".join(f"umount -l {point} || true" for point in reversed(points)))
    return observation


def _run_container(api: Api, case: Case) -> Observation:
    created = api("POST", "/containers/create", _build_request(case))
    if created.status != 201:
        return {"start": "refused", "error": created.message}
    path = f"/containers/{created.value['Id']}"
    observation = _start_and_probe(api, path, case)
    if api("DELETE", path, force=1, v=1).status != 204:
        observation["removal"] = "failed"
    return observation


def _start_and_probe(api: Api, path: str, case: Case) -> Observation:
    for _ in range(2 if "second start" in case.settings else 1):
        started = api("POST", f"{path}/start")
        if started.status != 204:
            return {"start": "refused", "error": started.message}
        api.ok("POST", f"{path}/wait")
    output = api("GET", f"{path}/logs", stdout=1).body
    if "tty" not in case.settings:
        output = b"".join(data for _, data in split_frames(output))
    return {"start": "ok"} | _parse_output(output.decode())


def _build_request(case: Case) -> dict[str, Any]:
    host: dict[str, Any] = {"Binds": [], "Mounts": [], "Tmpfs": {}}
    volumes: dict[str, Any] = {}
    paths = []
    for index, mount in enumerate(case.mounts):
        source = f"volume-{case.name}-{index}" if mount.source == "volume" else sources.source_path(case, index)
        if mount.source == "anonymous volume":
            volumes[mount.destination] = {}
        elif mount.source == "tmpfs":
            host["Tmpfs"][mount.destination] = ",".join(mount.options)
        elif _BIND_OPTIONS.keys().isdisjoint(mount.options):
            host["Binds"].append(f"{source}:{mount.destination}:{','.join(mount.options) or 'rw'}")
        else:
            host["Mounts"].append(_build_bind(source, mount))
        is_parent = mount.source == PARENT_OF_DATA_ROOT
        paths.append(f"{mount.destination}/cases/{case.name}/{index}" if is_parent else mount.destination)
    return {
        "Image": sources.IMAGE,
        "Cmd": ["sh", "-c", _PROBE, "sh", *paths],
        "Tty": "tty" in case.settings,
        "Volumes": volumes,
        "HostConfig": host | {"NetworkMode": "none", "ReadonlyRootfs": "read-only" in case.settings},
    }


def _build_bind(source: str, mount: Mount) -> dict[str, Any]:
    options: dict[str, Any] = {}
    for option in mount.options:
        if option in _BIND_OPTIONS:
            options[_BIND_OPTIONS[option]] = True
        elif option != "ro":
            options["Propagation"] = option
    is_read_only = "ro" in mount.options
    return {
        "Type": "bind",
        "Source": source,
        "Target": mount.destination,
        "ReadOnly": is_read_only,
        "BindOptions": options,
    }


def _parse_output(output: str) -> Observation:
    """A later line replaces an earlier one: that of the first start, or of a covered mount."""
    observation = {}
    for line in output.splitlines():
        subject, _, value = line.partition("=")
        if subject != "mount":
            observation[subject] = value
            continue
        point, flags, *peers = value.split()
        if not _NOT_OF_THE_CASE.fullmatch(point):
            # The other flags depend on the machine's disk, and the numbers of peer groups on chance.
            limits = [flag for flag in flags.split(",") if flag in ("ro", "rw", "nosuid", "nodev", "noexec")]
            observation[f"mount {point}"] = " ".join(limits)
            observation[f"propagation {point}"] = " ".join(peer.partition(":")[0] for peer in peers) or "private"
    return observation


def _read_host(pid: int, case: Case) -> Observation:
    top = f"/proc/{pid}/root{sources.case_directory(case)}"
    state = {}
    for directory, directories, files in os.walk(top):
        for name in (*directories, *files):
            path = f"{directory}/{name}"
            status = os.lstat(path)
            state[f"host file {os.path.relpath(path, top)}"] = f"{stat.filemode(status.st_mode)} {status.st_uid}"
    points = _read_mount_points(pid, case)
    return state | {f"host mount {point}": str(points.count(point)) for point in points}


def _read_mount_points(pid: int, case: Case) -> list[str]:
    points = [line.split()[4] for line in Path(f"/proc/{pid}/mountinfo").read_text().splitlines()]
    return [point for point in points if point.startswith(f"{sources.case_directory(case)}/")]
