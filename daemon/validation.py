"""The checks of `shoald --validate` that depend on this host. A start fails on the same settings."""

from __future__ import annotations

import errno
import grp
import shutil
import socket
from ipaddress import ip_address, ip_network
from pathlib import Path

from api.errors import InvalidArgument, ShoalError
from api.server import tls
from api.types.container import LogConfig
from api.wire.hosts import split_host
from daemon.config.networking import networking
from daemon.config.settings import Config
from worker.engine.logs.drivers.options import check_files, log_config


def check(config: Config) -> None:
    """Raises InvalidArgument with a line for each setting that cannot work here."""
    problems = []
    for each in (_group, _pidfile, _bridge, _runtime, _log_options, _tls, _listeners):
        try:
            each(config)
        except ShoalError as error:
            problems.append(error.message)
    if problems:
        raise InvalidArgument("\n".join(problems))


def _group(config: Config) -> None:
    try:
        if config.group and not config.group.isdecimal():
            grp.getgrnam(config.group)
    except (KeyError, ValueError):
        raise InvalidArgument(f"group: {config.group} does not exist") from None


def _pidfile(config: Config) -> None:
    if config.pidfile is not None and config.pidfile.is_dir():
        raise InvalidArgument(f"pidfile: {config.pidfile} is a directory")


def _bridge(config: Config) -> None:
    link = f"/sys/class/net/{config.bridge}"
    if config.bridge not in ("", "none") and Path(link).exists() and not Path(f"{link}/bridge").exists():
        raise InvalidArgument(f"bridge: {config.bridge} is not a bridge")


def _runtime(config: Config) -> None:
    if shutil.which(config.runtime) is None:
        raise InvalidArgument(f"default-runtime: {config.runtime} is not installed")


def _log_options(config: Config) -> None:
    """Only a running daemon knows its plugins."""
    try:
        check_files(log_config(LogConfig(type=config.log_driver, config=config.log_opts), find_plugin=lambda _: None))
    except ShoalError as error:
        raise InvalidArgument(f"log-opts: {error.message}") from None


def _tls(config: Config) -> None:
    if config.tls or config.tlsverify:
        tls.context(config.tlscert, config.tlskey, config.tlscacert if config.tlsverify else None)


def _listeners(config: Config) -> None:
    """A port that is in use says nothing: the running daemon may have it."""
    others = (("metrics-addr", config.metrics_addr), ("ui", config.ui))
    texts = [*(("hosts", each) for each in config.hosts), *((key, f"tcp://{text}") for key, text in others if text)]
    wanted = [(key, *split_host(text)[1:]) for key, text in texts if text.startswith("tcp://")]
    for at, (key, host, port) in enumerate(wanted):
        if other := next((each[0] for each in wanted[:at] if port and each[1:] == (host, port)), None):
            raise InvalidArgument(f"{key}: {other} has the same address and port")
        try:
            with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET) as probe:
                probe.bind((host, 0))
        except OSError as error:
            if error.errno == errno.EADDRNOTAVAIL and not _of_default_bridge(config, host):
                raise InvalidArgument(f"{key}: {host} is not an address of this host") from None


def _of_default_bridge(config: Config, host: str) -> bool:
    """Whether the daemon itself may add the address at its start."""
    texts = filter(None, (config.bip, config.fixed_cidr, config.bip6, config.fixed_cidr_v6))
    subnets = [
        *(ip_network(text, strict=False) for text in texts),
        *(base for base, _ in networking(config).pools.bases),
    ]
    try:
        return any(ip_address(host) in subnet for subnet in subnets)
    except ValueError:  # a host name
        return False
