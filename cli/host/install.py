"""`shoal install` makes the daemon a service of systemd, `shoal uninstall` takes it away again. Data stays."""

import os
import shutil
import socket
import stat
import subprocess
import sys
from collections.abc import Sequence
from importlib import resources
from pathlib import Path

from api.errors import Conflict, Internal, InvalidArgument, Unavailable
from base import hostsocket
from cli import consent
from cli.host import cleanup, replacedocker
from cli.parser import Parser
from daemon.config import settings as daemon_config
from daemon.config.replacedocker import MARKER
from worker.engine.networks.kernel import nft

UNITS = ("shoald.service", "shoald.socket")
DIRECTORY = Path("/etc/systemd/system")
PACKAGED = Path("/usr/bin/shoald")
"""The program in the units, from Debian's package."""
PACKAGED_UNITS = (Path("/usr/lib/systemd/system"), Path("/lib/systemd/system"))
DOCKER_SOCKET = Path(hostsocket.DOCKER_SOCKET)
DROP_IN = Path(hostsocket.SOCKET_DROP_IN)
SYSCTL_FILE = Path("/run/sysctl.d/zz-shoal.conf")
"""The service writes it."""
GET_DOCKER = "sudo apt install docker-cli || sudo apt install docker.io    # Debian 12 has no docker-cli"
GROUP = "docker"
"""Members may use the socket. The group is dockerd's: users of one engine may use the other."""


def install(words: Sequence[str]) -> str:
    """Returns the text for the user. A second run brings the units up to date, and restarts the daemon; containers run
    on."""
    parser = Parser(
        "install", examples=["", "--replace-docker"], description="Install, enable and start the systemd service."
    )
    parser.add_argument(
        "--docker-socket", action="store_true", help=f"also listen on {DOCKER_SOCKET}, the default of clients"
    )
    parser.add_argument(
        "--replace-docker",
        action="store_true",
        help="take dockerd's place: its socket, unit names, daemon.json, link names, cgroups and /var/lib/docker",
    )
    args = parser.parse(words)
    _need_systemd()
    replaces = args.replace_docker or MARKER.exists()
    config = daemon_config.load(["--replace-docker"]) if replaces else cleanup.load_settings()
    _need_programs(config.runtime)
    if args.docker_socket or replaces:
        _need_free(DOCKER_SOCKET)
    if replaces:
        _need_no_dockerd()
        replacedocker.check()
    program = Path(sys.argv[0]).resolve().with_name("shoald")
    _run_command("groupadd", "--system", "--force", GROUP)
    if program != PACKAGED:
        for unit in UNITS:
            _write_file(DIRECTORY / unit, unit_text(unit, program))
    if replaces:
        packaged = next((unit_path for unit_path in PACKAGED_UNITS if (unit_path / UNITS[0]).exists()), DIRECTORY)
        replacedocker.link(packaged if program == PACKAGED else DIRECTORY, config.data_root)
    if args.docker_socket or replaces:
        _remove_docker_link()
        _write_file(DROP_IN, f"[Socket]\nListenStream={DOCKER_SOCKET}\n")
    _run_command("systemctl", "daemon-reload")
    _run_command("systemctl", "enable", *UNITS)
    _run_command("systemctl", "stop", *UNITS)  # sockets take up a new setting only without an open service
    _run_command("systemctl", "start", "shoald.socket")
    _run_command("systemctl", "start", "shoald.service")
    if path := writable_ancestor(program):
        sys.stderr.write(
            f"warning: other users than root may write to {path}, and so can have root run anything by this "
            "service: give the installation to root, or move it\n"
        )
    steps = [] if shutil.which("docker") else [GET_DOCKER]
    steps += [] if _has_docker_socket() else ["export DOCKER_HOST=unix:///run/shoal/shoal.sock"]
    steps += ["docker run --rm busybox echo hi"]
    return "\n    ".join(["shoald runs, and starts with this host. Try:", *steps])


def uninstall(words: Sequence[str]) -> str:
    """Returns the text for the user."""
    parser = Parser(
        "uninstall",
        examples=[""],
        description="Stop and remove the systemd service. Without --purge, all data is kept.",
    )
    parser.add_argument(
        "--purge", action="store_true", help="also remove all containers, images, volumes and networks of this host"
    )
    consent.add_flags(parser)
    args = parser.parse(words)
    _need_systemd()
    config = cleanup.load_settings()
    plan = ["stop shoald, and remove its service"]
    if args.purge:
        cleanup.end_containers(config, dry_run=True)
        plan.append(f"delete all containers, images, volumes and networks of this host, and all of {config.data_root}")
    if (args.purge or args.dry_run) and not consent.plan_and_confirm(lambda: plan, args):
        return consent.DRY_RUN
    if args.purge:
        cleanup.end_containers(config)
    if installed := [unit for unit in reversed(UNITS) if _is_known(unit)]:
        _run_command("systemctl", "disable", "--now", *installed)
    replacedocker.unlink()
    _remove_docker_link()
    for path in (DROP_IN, SYSCTL_FILE, *(DIRECTORY / unit for unit in UNITS)):
        path.unlink(missing_ok=True)
    if DROP_IN.parent.exists():
        DROP_IN.parent.rmdir()
    _run_command("systemctl", "daemon-reload")
    done = "shoald is stopped, and its service removed."
    if not cleanup.release_host(config):
        done += " Containers that run now run on until they end."
    if args.purge:
        cleanup.remove_data(config)
        result = f"{done} All data in {config.data_root} is removed."
        return consent.conclude(result, "There is no way back, except from a backup")
    return f"{done}\nImages, volumes and containers are still in {config.data_root}: a later installation uses them."


def unit_text(unit: str, program: Path) -> str:
    """A unit for a daemon installed elsewhere than by the Debian package. Reads files."""
    if any(character.isspace() or character in '%"\\' for character in str(program)):
        raise InvalidArgument(f"{program}: systemd can't be given this path: install shoald elsewhere")
    text = resources.files("cli.host").joinpath("units", unit).read_text()
    text = text.replace(str(PACKAGED), str(program))
    bootstrap = program.parent.parent.with_name("script") / "bootstrap" if program.match(".venv/bin/*") else None
    if bootstrap is not None and bootstrap.exists():
        repair = f"# Rebuilds the virtual environment if its Python is gone.\nExecStartPre={bootstrap} --repair\n"
        text = text.replace("ExecStart=", f"{repair}ExecStart=", 1)
    return text


def writable_ancestor(program: Path) -> Path | None:
    """The program itself, or the nearest directory above the program, if other users than root may write there."""
    for path in (program, *program.parents):
        path_stat = path.stat()
        others = stat.S_IWOTH | (stat.S_IWGRP if path_stat.st_gid != 0 else 0)
        if path_stat.st_uid != 0 or (path_stat.st_mode & others and not path_stat.st_mode & stat.S_ISVTX):
            return path
    return None


def _need_systemd() -> None:
    if os.geteuid() != 0:
        raise InvalidArgument("needs to be run as root")
    if not Path("/run/systemd/system").is_dir():
        raise Unavailable("this machine is not run by systemd: have its own service manager run shoald")


def _need_programs(runtime: str) -> None:
    """For installations by a wheel, which can't bring them. Raises Unavailable with the names of Debian's packages."""
    missing = [] if shutil.which(runtime) else [runtime]
    try:
        nft.Context().free()
    except Internal:
        missing.append("libnftables1")
    if missing:
        raise Unavailable(f"containers need what is not installed here: sudo apt install {' '.join(missing)}")


def _has_docker_socket() -> bool:
    return DROP_IN.exists() or _has_docker_link()


def _has_docker_link() -> bool:
    """That of `shoal node add`. A dockerd that was installed later has replaced it with its socket."""
    return DOCKER_SOCKET.is_symlink() and f"unix://{DOCKER_SOCKET.readlink()}" == hostsocket.DEFAULT_HOST


def _remove_docker_link() -> None:
    Path(hostsocket.LINK_CONFIG).unlink(missing_ok=True)
    if _has_docker_link():
        DOCKER_SOCKET.unlink()


def _need_free(path: Path) -> None:
    """Raises Conflict while another engine answers there."""
    ours = _has_docker_socket()
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as probe:
        if not ours and probe.connect_ex(str(path)) == 0:
            raise Conflict(
                f"another engine answers on {path}; to stop it: "
                "sudo systemctl disable --now docker.socket docker.service"
            )


def _need_no_dockerd() -> None:
    """Raises Conflict. dockerd may listen on other sockets than its default."""
    for alias, own in replacedocker.ALIASES.items():
        command = ["systemctl", "show", "--property=Id,ActiveState", alias]
        shown = subprocess.run(command, capture_output=True, text=True, check=False).stdout.split()
        if f"Id={own}" not in shown and {"ActiveState=active", "ActiveState=activating"} & set(shown):
            raise Conflict(
                f"cannot replace Docker: {alias} is running. Stop it: sudo systemctl disable --now docker.socket "
                "docker.service"
            )


def _write_file(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


def _is_known(unit: str) -> bool:
    return subprocess.run(["systemctl", "cat", unit], capture_output=True, check=False).returncode == 0


def _run_command(*command: str) -> None:
    """Raises Unavailable with the command's output."""
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        raise Unavailable(f"{' '.join(command)}: {done.stderr.strip() or done.stdout.strip()}")
