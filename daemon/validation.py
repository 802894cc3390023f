"""The checks of `shoald --validate` that depend on this host. A start fails on the settings that `check` refuses. It
succeeds with those that `find_warnings` names, which fail only when they are used."""

import errno
import grp
import os
import shutil
import socket
from collections.abc import Callable, Iterable
from functools import partial
from ipaddress import ip_address, ip_network
from pathlib import Path

from api.errors import InvalidArgument, NotFound, ShoalError
from api.rules.network.ipam import AddressPools
from api.server import tls
from api.types.container import LogConfig
from api.types.network import NetworkCreate
from api.wire.hosts import split_host
from daemon.config.networking import name_keys_in_errors
from daemon.config.settings import Config, network_config
from worker.engine.containers.config.hostconfig import check_cgroup_parent
from worker.engine.logs.drivers.options import DRIVERS, check_files, log_config
from worker.engine.networks import macvlan
from worker.engine.networks.store import NetworkStore
from worker.engine.pluginclient.finder import Finder
from worker.engine.pluginclient.protocol import LOG
from worker.engine.runtime.runtime import check_exec_root


def check(config: Config) -> None:
    """Raises InvalidArgument with a line for each setting that cannot work here."""
    checks = (
        _check_group,
        _check_roots,
        _check_pidfile,
        _cgroup_parent,
        _check_bridge,
        _check_gateway,
        _check_runtime,
        _log_options,
        _check_tls,
        _check_listeners,
    )
    if problems := _collect_failures(config, checks):
        raise InvalidArgument("\n".join(problems))


def find_warnings(config: Config, plugins: Finder | None = None) -> list[str]:
    """A sentence for each setting that will fail when it is used. `plugins`: those of the running daemon."""
    warnings = _collect_failures(
        config, (partial(_log_driver, plugins), _network_options, _binding_address, _swarm_root_ca)
    )
    if plugins is None and _has_gateway_without_subnet(config):
        warnings.append("default-gateway: the start fails if the default bridge gets another subnet; set bip as well")
    return warnings


def _collect_failures(config: Config, checks: Iterable[Callable[[Config], None]]) -> list[str]:
    warnings = []
    for step in checks:
        try:
            step(config)
        except ShoalError as error:
            warnings.append(error.message)
    return warnings


def _check_group(config: Config) -> None:
    for key, group in (("group", config.group), ("reader-group", config.reader_group)):
        try:
            if group and not group.isdecimal():
                grp.getgrnam(group)
        except KeyError, ValueError:
            raise InvalidArgument(f"{key}: {group} does not exist") from None


def _check_roots(config: Config) -> None:
    _check_directory("data-root", config.data_root)
    _check_directory("exec-root", config.exec_root)
    check_exec_root(config.exec_root)


def _check_pidfile(config: Config) -> None:
    if config.pidfile is not None:
        _check_directory("pidfile", config.pidfile.parent)
        if os.path.isdir(config.pidfile):
            raise InvalidArgument(f"pidfile: {config.pidfile} is a directory")


def _check_directory(key: str, path: Path) -> None:
    """Of a directory that the daemon creates if it is missing, and writes to."""
    existing = next(directory for directory in (path, *path.parents) if os.path.lexists(directory))
    if not os.path.isdir(existing):
        raise InvalidArgument(f"{key}: {existing} is not a directory")
    if existing.resolve().parts[1:2] in (("proc",), ("sys",)):
        raise InvalidArgument(f"{key}: no file can be created in {path}")


def _cgroup_parent(config: Config) -> None:
    with name_keys_in_errors("cgroup-parent"):
        check_cgroup_parent(config.cgroup_parent)


def _has_gateway_without_subnet(config: Config) -> bool:
    return bool(config.default_gateway) and not (config.bip or config.fixed_cidr or config.bridge)


def _check_gateway(config: Config) -> None:
    if _has_gateway_without_subnet(config) and not _is_default_bridge_address(config, config.default_gateway):
        raise InvalidArgument(f"default-gateway: {config.default_gateway} is in no default address pool; set bip")


def _check_bridge(config: Config) -> None:
    link = f"/sys/class/net/{config.bridge}"
    if config.bridge not in ("", "none") and Path(link).exists() and not Path(f"{link}/bridge").exists():
        raise InvalidArgument(f"bridge: {config.bridge} is not a bridge")


def _check_runtime(config: Config) -> None:
    if shutil.which(config.runtime) is None:
        raise InvalidArgument(f"default-runtime: {config.runtime} is not installed")


def _log_options(config: Config) -> None:
    """Only a running daemon knows the names of installed plugins."""
    if not any(config.data_root.glob(f"{'*/' if config.userns_remap else ''}plugins/installed/*")):
        _log_driver(None, config)
    try:
        check_files(log_config(LogConfig(type=config.log_driver, config=config.log_opts), find_plugin=lambda _: None))
    except ShoalError as error:
        raise InvalidArgument(f"log-opts: {error.message}") from None


def _check_tls(config: Config) -> None:
    if config.tls or config.tlsverify:
        tls.from_files(config.tlscert, config.tlskey, config.tlscacert if config.tlsverify else None)


def _check_listeners(config: Config) -> None:
    """A port that is in use says nothing: the running daemon may have it."""
    others = (("metrics-addr", config.metrics_addr), ("ui", config.ui))
    texts = [*(("hosts", host) for host in config.hosts), *((key, f"tcp://{text}") for key, text in others if text)]
    wanted = [(key, *split_host(text)[1:]) for key, text in texts if text.startswith("tcp://")]
    for at, (key, host, port) in enumerate(wanted):
        if other := next((earlier[0] for earlier in wanted[:at] if port and earlier[1:] == (host, port)), None):
            raise InvalidArgument(f"{key}: {other} has the same address and port")
        if _is_foreign(config, host):
            raise InvalidArgument(f"{key}: {host} is not an address of this host")


def _log_driver(plugins: Finder | None, config: Config) -> None:
    if config.log_driver and config.log_driver not in DRIVERS:
        try:
            (plugins or Finder()).find(config.log_driver, LOG)
        except NotFound:
            raise InvalidArgument(
                f"log-driver: {config.log_driver} is not built in, and must be an enabled plugin"
            ) from None


def _network_options(config: Config) -> None:
    for driver, options in config.default_network_opts.items():
        body = NetworkCreate(name="validation", driver=driver, options=options)
        with name_keys_in_errors(f"default-network-opts: new {driver} networks fail"):
            NetworkStore().plan(body, "0" * 64, 0, AddressPools(), (), macvlan.parent_candidates(options))


def _binding_address(config: Config) -> None:
    if _is_foreign(config, config.ip):
        raise InvalidArgument(f"ip: {config.ip} is not an address of this host, so containers cannot publish ports")


def _swarm_root_ca(config: Config) -> None:
    if config.swarm_root_ca is not None:
        from ca.certificates import read_root  # late: a host without a swarm does not load `ca`

        with name_keys_in_errors("swarm-root-ca: docker swarm init fails"):
            read_root(config.swarm_root_ca)


def _is_foreign(config: Config, host: str) -> bool:
    try:
        with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET) as probe:
            probe.bind((host, 0))
    except OSError as error:
        return error.errno == errno.EADDRNOTAVAIL and not _is_default_bridge_address(config, host)
    return False


def _is_default_bridge_address(config: Config, host: str) -> bool:
    """Whether the daemon itself may add the address at its start."""
    texts = filter(None, (config.bip, config.fixed_cidr, config.bip6, config.fixed_cidr_v6))
    subnets = [
        *(ip_network(text, strict=False) for text in texts),
        *(base for base, _ in network_config(config).pools.bases),
    ]
    try:
        return any(ip_address(host) in subnet for subnet in subnets)
    except ValueError:  # a host name
        return False
