"""`shoal doctor`: examines this host and its swarm, and names faults with their hints. Leaves nothing changed."""

import asyncio
import os
import shutil
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from api.errors import InvalidArgument, ShoalError, Unavailable
from api.rules.specs.architectures import why_unsupported
from api.server.routers.background import BackgroundTasks
from api.server.routers.recovery import Losses
from api.types.access import ACCESS_PORT, ClientView
from api.types.site import SiteReport
from api.types.system import SelfTestResult, StalledPath, SwarmInfo, SystemInfo
from api.wire.hosts import split_host
from base.hostsocket import DEFAULT_HOST
from cli import output
from cli.host.doctor import (
    background,
    firewall,
    host,
    hostfacts,
    kernel,
    labels,
    paths,
    recovery,
    selftest,
    site,
    swarm,
    swarmfacts,
    updates,
)
from cli.host.doctor.findings import Finding, as_json, as_text, fault, has_fault, ok, warning
from cli.host.doctor.hostfacts import PortWanted
from cli.parser import Parser
from cli.swarm.common import firewalls
from daemon.config import settings as daemon_config
from daemon.config.settings import DEFAULT_CONFIG_FILE, Config
from daemon.stackdump import THREADS_FILE
from daemon.swarm.addresses import SWARM_PORT
from daemon.swarm.state import read_state
from worker.engine.networks.kernel import xfrm
from worker.engine.networks.overlay import vxlan
from worker.volumes import sandbox

FIREWALLS_S = 10.0
"""Longer than a manager waits for a silent node, or the other nodes' results would be lost."""
SELF_TEST_S = 45.0
"""More than the daemon's own deadline for the test."""


def main(words: Sequence[str]) -> str:
    """Returns a line for each check. Ends the process with status 1 after a fault.

    Raises InvalidArgument for users without the rights for the checks.
    """
    parser = Parser(
        "doctor",
        examples=["", "--json"],
        description="Check this host and its swarm for problems. Runs a test container, and removes it.",
    )
    parser.add_argument("-H", "--host", default="", help="unix socket of the daemon (default: as configured)")
    parser.add_argument("--config-file", default="", help=f"the daemon's settings (default {DEFAULT_CONFIG_FILE})")
    parser.add_argument("--data-root", default="", help="the daemon's data root, if it was set by a flag")
    parser.add_argument("--json", action="store_true", help="print JSON")
    args = parser.parse(words)
    if os.geteuid():
        raise InvalidArgument("must be run as root, to check ports, firewalls and certificates")
    config, findings = _load_config(args.config_file, args.data_root)
    if reason := why_unsupported(os.uname().machine, sys.maxsize.bit_length() + 1):
        findings.append(fault("kernel", *reason.split(": ", 1)))
    findings += asyncio.run(examine(config, args.host))
    text = as_json(findings) if args.json else output.with_target(as_text(findings))
    if has_fault(findings):
        sys.stdout.write(f"{text}\n")
        raise SystemExit(1)
    return text


def _load_config(file: str, data_root: str) -> tuple[Config, list[Finding]]:
    """The readable settings of the daemon, and the faults in the others."""
    flags = [f"--config-file={file}"] if file else []
    flags += [f"--data-root={data_root}"] if data_root else []
    try:
        return daemon_config.load(flags), []
    except InvalidArgument as error:
        config = Config(data_root=Path(data_root)) if data_root else Config()
        hint = "correct the settings, and check them with shoald --validate"
        why = error.message.replace("\n", "; ")
        return config, [fault("settings", f"shoald cannot start with these settings: {why}", hint)]


async def examine(config: Config, host_given: str) -> list[Finding]:
    """All findings. `host_given`: the daemon's socket, if the user named it. Raises InvalidArgument for any other kind
    of socket."""
    path = _socket_path(config, host_given)
    client = swarmfacts.DaemonClient(path)
    findings: list[Finding] = []
    about: SystemInfo | None = None
    try:
        about = await swarmfacts.fetch_info(client)
    except Unavailable as error:
        process = hostfacts.lock_holder(config.data_root)
        findings.append(
            _diagnose_silent_daemon(path, error.message, process, config.exec_root, wanted=bool(host_given))
        )
    else:
        findings.append(ok("daemon", f"shoald {about.shoal_version or about.server_version} responds at {path}"))
        config = replace(config, data_root=Path(about.docker_root_dir), runtime=about.default_runtime)
        process = hostfacts.lock_holder(config.data_root)
    in_swarm = about is not None and about.swarm.local_node_state != "inactive"
    encrypted = in_swarm and await swarmfacts.has_encrypted_network(client)
    ports = _list_swarm_ports(config, about, encrypted=encrypted)
    async with asyncio.TaskGroup() as group:
        looking = group.create_task(asyncio.to_thread(hostfacts.read, config, ports, process))
        asking = group.create_task(swarmfacts.read(client, about)) if about is not None else None
    lost = await client.get_optional("/debug/losses", Losses) if about is not None else None
    stalled = await client.get_optional("/debug/stalled-paths", list[StalledPath]) if about is not None else None
    tasks = await client.get_optional("/debug/background-tasks", BackgroundTasks) if about is not None else None
    pending = await client.get_optional("/debug/pending-settings", list[str]) if about is not None else None
    in_kernel = hostfacts.read_kernel()
    base_chains = await asyncio.to_thread(hostfacts.read_base_chains, in_kernel)
    reached = [f"{port.number}/{port.protocol}" for port in ports if port.needed]
    if about is not None and about.swarm.control_available:
        with suppress(Unavailable):
            if await client.get("/swarm/access", list[ClientView]):
                reached.append(f"{ACCESS_PORT}/tcp")
    tunnel = await asyncio.to_thread(hostfacts.wireguard_port) if in_swarm else 0
    if tunnel:  # it carries the overlay's ports
        reached = [*(address for address in reached if address.endswith("/tcp")), f"{tunnel}/udp"]
    # The only node needs no port for other nodes, and `shoal node add` opens them for each node that it adds.
    is_alone = about is not None and about.swarm.nodes == 1
    not_yet = [port for port in reached if is_alone and port != f"{ACCESS_PORT}/tcp"]
    return [
        *findings,
        *(background.diagnose(tasks) if tasks is not None else ()),
        *(warning("settings", text, "correct the setting, or apply it as described") for text in pending or ()),
        *(background.check_audit_log(about.warnings or ()) if about is not None else ()),
        *(await _check_labels(client) if about is not None else ()),
        *kernel.diagnose(in_kernel, in_swarm=in_swarm, encrypted=encrypted),
        *(recovery.diagnose(lost) if lost is not None else ()),
        *paths.diagnose(stalled or ()),
        *host.diagnose(looking.result(), running=about is not None),
        *await asyncio.to_thread(updates.check, process, config.exec_root),
        *([await _self_test(client)] if about is not None else ()),
        *(await _check_sandbox() if os.geteuid() == 0 else ()),
        *firewall.diagnose(
            base_chains, running=about is not None, wanted=reached, has_tunnel=bool(tunnel), not_yet=not_yet
        ),
        *(await _check_published_ports(client, about) if about is not None else ()),
        *(swarm.diagnose(asking.result()) if asking is not None else ()),
        *(await _check_site(client) if asking is not None and asking.result().nodes else ()),
    ]


async def _check_published_ports(client: swarmfacts.DaemonClient, about: SystemInfo) -> list[Finding]:
    own = await client.call(firewalls.read_own, FIREWALLS_S)
    nodes = await client.call(firewalls.read, FIREWALLS_S) if about.swarm.control_available else []
    return list(firewall.diagnose_published_ports(own, nodes))


async def _check_site(client: swarmfacts.DaemonClient) -> list[Finding]:
    with suppress(Unavailable):  # a daemon before 0.4.0
        return list(site.diagnose(await client.get("/swarm/site", SiteReport), time.time_ns()))
    return []


async def _self_test(client: swarmfacts.DaemonClient) -> Finding:
    try:
        return selftest.diagnose(await client.post("/debug/self-test", SelfTestResult, SELF_TEST_S))
    except Unavailable as error:
        hint = "restart shoald if it is older than this command; otherwise see its log (sudo journalctl -u shoald)"
        return warning("containers", f"no test container was run: {error.message}", hint)


async def _check_sandbox() -> list[Finding]:
    what = "git cannot fetch a build's context, and volumes cannot be moved or backed up"
    if shutil.which("bwrap") is None:
        return [warning("sandbox", f"{what}, because bubblewrap is not installed", "sudo apt install bubblewrap")]
    try:
        await sandbox.try_once()
    except (ShoalError, OSError) as error:
        hint = "look for denials of AppArmor or seccomp in the kernel's log (dmesg)"
        return [warning("sandbox", f"{what}, because their sandbox fails: {error}", hint)]
    return [ok("sandbox", "the sandbox for git, copies and backups works")]


async def _check_labels(client: swarmfacts.DaemonClient) -> list[Finding]:
    try:
        containers = await client.get("/v1.44/containers/json?all=1", list[dict[str, Any]])
        volumes = await client.get("/v1.44/volumes", dict[str, Any])
    except Unavailable as error:
        return [warning("labels", f"failed to list containers and volumes: {error.message}", "see the daemon's log")]
    return list(labels.diagnose(containers, volumes["Volumes"] or []))


def _list_swarm_ports(config: Config, about: SystemInfo | None, *, encrypted: bool) -> list[PortWanted]:
    """A swarm's ports on this host, with a mark for ports needed now."""
    listen, data_path, part = SWARM_PORT, vxlan.PORT, about.swarm if about is not None else SwarmInfo()
    with suppress(OSError, ValueError):  # for root's eyes only, or damaged: the daemon says so
        if (state := read_state(config.data_root / "swarm")) is not None:
            listen = int(state.listen_addr.rpartition(":")[2])
    if part.cluster is not None:
        data_path = part.cluster.data_path_port or vxlan.PORT
    return [
        PortWanted(listen, "tcp", needed=part.control_available),
        PortWanted(data_path, "udp", needed=part.local_node_state != "inactive"),
        PortWanted(xfrm.PORT, "udp", needed=encrypted),
    ]


def _socket_path(config: Config, requested_host: str) -> str:
    hosts = [split_host(host) for host in ([requested_host] if requested_host else [*config.hosts, DEFAULT_HOST])]
    path = next((address for kind, address, _ in hosts if kind == "unix"), "")
    if not path:
        raise InvalidArgument(f"{requested_host}: this command supports only unix sockets")
    return path


def _diagnose_silent_daemon(path: str, why: str, process: int, exec_root: Path, *, wanted: bool) -> Finding:
    """Nobody answers at the daemon's socket."""
    if process:
        return fault(
            "daemon",
            f"shoald is running (process {process}), but does not respond at {path}: {why}",
            f"pass -H if it uses another socket. If it hangs, kill -USR1 {process} writes its stacks to "
            f"{exec_root / THREADS_FILE}",
        )
    level = fault if wanted else warning
    return level(
        "daemon", f"cannot connect to shoald at {path}: {why}", "sudo systemctl start shoald, or sudo shoal install"
    )
