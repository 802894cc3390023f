"""The daemon's settings: flags and daemon.json, merged once, checked, then frozen.

A value may come from a flag or from the file, not from both (as with dockerd). Unknown keys and flags are errors.
"""

import argparse
from collections.abc import Sequence
from functools import partial
from ipaddress import IPv4Network, IPv6Network, ip_network
from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import replace

from api.errors import InvalidArgument
from api.rules.network.ipam import AddressPools
from api.types.peers import PEER_PORT
from base.hostsocket import DEFAULT_HOST
from daemon import version
from daemon.config import configfile, defaults, gc, networking, replacedocker
from daemon.config.errors import ConfigErrors
from daemon.config.options import ALL, FOREIGN, Foreign, Option
from daemon.config.parse import READERS, AddressPool, parse_number, runtime_command
from worker.engine.containers.config.defaults import Defaults
from worker.engine.gc.policy import CacheRule, ImagePolicy
from worker.engine.idmap import SAME, IdMap
from worker.engine.networks.config import NetworkConfig
from worker.engine.networks.firewall.rules import ANY
from worker.tasklogs.retention import Limits

DEFAULT_CONFIG_FILE = Path("/etc/shoal/daemon.json")
RELOADED = (
    "log_level",
    "labels",
    "node_generic_resources",
    "registry_mirrors",
    "insecure_registries",
    "shutdown_timeout",
)
"""Fields of `Config` read again by SIGHUP; all others are read once, at start."""
CERTIFICATES = Path.home() / ".docker"
"""The same path as dockerd's."""


class Config(msgspec.Struct, frozen=True):
    """The daemon's settings; see OPTIONS for their meaning."""

    hosts: tuple[str, ...] = (DEFAULT_HOST,)
    data_root: Path = Path("/var/lib/shoal")
    exec_root: Path = Path("/run/shoal")
    tls: bool = False
    tlsverify: bool = False
    open_by_choice: bool = False
    """`tls` or `tlsverify` is turned off in so many words: TCP sockets shall ask clients for no certificate."""
    tlscacert: Path = CERTIFICATES / "ca.pem"
    tlscert: Path = CERTIFICATES / "cert.pem"
    tlskey: Path = CERTIFICATES / "key.pem"
    pidfile: Path | None = None
    group: str = ""
    reader_group: str = ""
    log_level: str = "info"
    log_format: str = "text"
    labels: tuple[str, ...] = ()
    node_generic_resources: tuple[str, ...] = ()
    allow_service_options: bool = False
    bridge: str = ""
    remove_bridge: bool = False
    bip: str = ""
    bip6: str = ""
    fixed_cidr: str = ""
    ipv6: bool = False
    fixed_cidr_v6: str = ""
    default_gateway: str = ""
    default_gateway_v6: str = ""
    icc: bool = True
    ip_masq: bool = True
    ip_forward_no_drop: bool = False
    ports_bypass_firewall: bool = False
    ip: str = ANY
    userland_proxy: bool = True
    host_gateway_ip: tuple[str, ...] = ()
    mtu: int = 1500
    dns: tuple[str, ...] = ()
    dns_opts: tuple[str, ...] = ()
    dns_search: tuple[str, ...] = ()
    default_address_pools: tuple[AddressPool, ...] = ()
    default_network_opts: dict[str, dict[str, str]] = msgspec.field(default_factory=dict)
    """Options by driver."""
    registry_mirrors: tuple[str, ...] = ()
    insecure_registries: tuple[str, ...] = ()
    max_concurrent_downloads: int = 3
    max_concurrent_uploads: int = 5
    max_download_attempts: int = 5
    pull_from_peers: bool = True
    host_reserve: int | None = None
    """Bytes. None: the default, which depends on the installation."""
    image_policy: ImagePolicy = ImagePolicy()
    task_logs: Limits = Limits()
    builder_gc: tuple[CacheRule, ...] | None = None
    """None: not set, so the default depends on the installation."""
    http_proxy: str = ""
    https_proxy: str = ""
    no_proxy: str = ""
    shutdown_timeout: int = 15
    log_driver: str = "json-file"
    log_opts: dict[str, str] = msgspec.field(default_factory=dict)
    runtime: str = "crun"
    runtimes: dict[str, tuple[str, ...]] = msgspec.field(default_factory=dict)
    """Commands of the runtimes with a name for containers."""
    cgroup_parent: str = "shoal"
    cgroup_driver: str = "cgroupfs"
    userns_remap: str = ""
    ids: IdMap = SAME
    """The ids behind `userns_remap` on this host (daemon/userns.py)."""
    containers: Defaults = msgspec.field(default_factory=Defaults)
    """Defaults for containers."""
    authorization_plugins: tuple[str, ...] = ()
    metrics_addr: str = ""
    metrics_containers: bool = False
    ui: str = ""
    ui_read_only: bool = False
    api_cors_header: str = ""
    swarm_default_advertise_addr: str = ""
    swarm_peer_port: int = PEER_PORT
    swarm_wide_api: bool = False
    swarm_root_ca: Path | None = None
    without_effect: tuple[str, ...] = ()
    """Settings of dockerd without an effect here, each with the reason."""


def load(argv: Sequence[str]) -> Config:
    """Read flags and the configuration file.

    Raises:
        InvalidArgument: a line for each wrong flag or key.
        SystemExit: for --help, --version and unknown flags.
    """
    parser = _build_parser()
    args = {key: value for key, value in vars(parser.parse_args(argv)).items() if value is not None}
    args.pop("validate", None)
    path = Path(args.pop("config_file", None) or DEFAULT_CONFIG_FILE)
    refusals = ConfigErrors()
    settings = configfile.read(path, required=path != DEFAULT_CONFIG_FILE, refusals=refusals)
    flags = {key.replace("_", "-"): value for key, value in args.items()}
    with refusals.collect():
        if both := sorted(set(settings) & set(flags)):
            raise InvalidArgument(f"given both as a flag and in {path}: {', '.join(both)}")
    settings |= flags
    ignored: list[str] = []
    if settings.get(replacedocker.KEY, path == DEFAULT_CONFIG_FILE and replacedocker.MARKER.exists()):
        settings, ignored = replacedocker.merge_docker_settings(settings | {replacedocker.KEY: True}, refusals)
    config = _build_config(settings, refusals)
    if not config.ipv6:
        ignored += [
            f"{key}: needs ipv6"
            for key, value in (("bip6", config.bip6), ("fixed-cidr-v6", config.fixed_cidr_v6))
            if value
        ]
    config = replace(config, without_effect=(*config.without_effect, *ignored))
    with refusals.collect():
        networking.check(network_config(config))
    refusals.raise_all()
    return config


def network_config(config: Config) -> NetworkConfig:
    bases = [(ip_network(pool.base), pool.size) for pool in config.default_address_pools]
    four = tuple((base, size) for base, size in bases if isinstance(base, IPv4Network))
    six = tuple((base, size) for base, size in bases if isinstance(base, IPv6Network))
    return NetworkConfig(
        peer_port=config.swarm_peer_port,
        bridge=config.bridge,
        owns_bridge=config.containers.replace_docker and config.bridge == replacedocker.BRIDGE,
        remove_bridge=config.remove_bridge,
        bip=config.bip,
        fixed_cidr=config.fixed_cidr,
        ipv6=config.ipv6,
        bip6=config.bip6 if config.ipv6 else "",
        fixed_cidr_v6=config.fixed_cidr_v6 if config.ipv6 else "",
        default_gateway=config.default_gateway,
        default_gateway_v6=config.default_gateway_v6,
        icc=config.icc,
        ip_masq=config.ip_masq,
        ip_forward_no_drop=config.ip_forward_no_drop,
        ports_bypass_firewall=config.ports_bypass_firewall,
        ip=config.ip,
        userland_proxy=config.userland_proxy,
        host_gateway_ips=config.host_gateway_ip,
        pools=AddressPools(four or AddressPools().bases, six),
        mtu=config.mtu,
        default_options=config.default_network_opts,
        dns=config.dns,
        dns_search=config.dns_search,
        dns_options=config.dns_opts,
    )


def is_validate_only(argv: Sequence[str]) -> bool:
    return bool(_build_parser().parse_args(argv).validate)


def merge_reloaded(present: Config, read: Config) -> tuple[Config, list[str]]:
    """After SIGHUP: the new settings, and the names of changed settings that wait for a restart."""
    changed = replace(present, **{name: getattr(read, name) for name in RELOADED})
    return changed, changed_field_names(changed, read)


def changed_field_names(one: Config, other: Config) -> list[str]:
    """The names of the fields that differ and have an effect."""
    names = (name for name in Config.__struct_fields__ if name != "without_effect")
    return [name for name in names if getattr(one, name) != getattr(other, name)]


def _build_parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="shoald", description="Container engine and swarm node. For commands such as deploy and doctor, run shoal."
    )
    parser.add_argument("-v", "--version", action="version", version=version.format_banner())
    parser.add_argument("--config-file", help=f"daemon configuration file (default {DEFAULT_CONFIG_FILE})")
    parser.add_argument("--validate", action="store_const", const=True, help="validate the configuration and exit")
    for option in ALL:
        _add_option(parser, option)
    return parser


def _add_option(parser: argparse.ArgumentParser, option: Option | Foreign) -> None:
    text = option.help if isinstance(option, Option) else argparse.SUPPRESS
    name = option.key.replace("-", "_")
    if option.kind == "switch":
        parser.add_argument(
            *option.flags, dest=name, nargs="?", const=True, type=_parse_bool, metavar="BOOL", help=text
        )
    else:
        action = "store" if option.kind in ("text", "number") else "append"
        parser.add_argument(*option.flags, dest=name, action=action, help=text)


def _parse_bool(text: str) -> bool:
    """Go's words, since `--icc=false` is written so for dockerd."""
    words = {"1": True, "t": True, "true": True, "0": False, "f": False, "false": False}
    if text.lower() not in words:
        raise argparse.ArgumentTypeError(f"{text!r} is neither true nor false")
    return words[text.lower()]


def _build_config(settings: dict[str, Any], refusals: ConfigErrors) -> Config:
    """The configuration from all accepted settings."""
    for option in ALL:
        if option.kind == "number":
            refusals.read(settings, option.key, partial(parse_number, option.key))
    idle, builder_gc = _read_builder(settings)
    image_policy = ImagePolicy()
    with refusals.collect():
        image_policy = gc.take_image_policy(settings)
    task_logs = Limits()
    with refusals.collect():
        task_logs = gc.take_task_log_limits(settings)
    if _turns_cdi_off(settings.get("features")):
        settings["cdi-spec-dirs"] = []
    for foreign in FOREIGN:
        if foreign.key in settings:
            with refusals.collect():
                foreign.check(settings.pop(foreign.key))
                idle.append(f"{foreign.key}: {foreign.why}")
    idle += _read_exec_opts(settings)
    if settings.pop("debug", False):
        settings["log-level"] = "debug"
    for key, reader in READERS.items():
        refusals.read(settings, key, reader)
    _read_runtimes(settings, refusals)
    containers = defaults.pop_defaults(settings, refusals)
    values: dict[str, Any] = {key.replace("-", "_"): value for key, value in settings.items()}
    for key, value in values.items():
        if isinstance(value, list):
            values[key] = tuple(str(item) for item in value)
    values["open_by_choice"] = False in (settings.get("tls"), settings.get("tlsverify"))
    # dockerd would serve TLS. Here that would lock out the clients that work with earlier releases.
    if settings.get("tlsverify") is False and "tlscert" in settings and "tls" not in settings:
        idle.append("tlscert: with tlsverify=false the API is plain HTTP; set tls to use the certificate")
    return Config(
        **values,
        containers=containers,
        image_policy=image_policy,
        task_logs=task_logs,
        builder_gc=builder_gc,
        without_effect=tuple(idle),
    )


def _turns_cdi_off(features: Any) -> bool:
    """The file gives an object, flags a list."""
    return features.get("cdi") is False if isinstance(features, dict) else "cdi=false" in (features or ())


def _read_builder(settings: dict[str, Any]) -> tuple[list[str], tuple[CacheRule, ...] | None]:
    """Takes `gc` out of `builder`. An invalid one is reported and has no effect: earlier releases started with it."""
    builder = settings.get("builder")
    if not isinstance(builder, dict):
        return [], None
    is_set = any(key.lower() == "gc" for key in builder)
    settings["builder"] = {key: value for key, value in builder.items() if key.lower() != "gc"}
    if not settings["builder"]:
        del settings["builder"]
    try:
        return gc.unknown_keys(builder), gc.cache_rules(builder) if is_set else None
    except InvalidArgument as error:
        return [error.message], ()


def _read_exec_opts(settings: dict[str, Any]) -> list[str]:
    """Takes the cgroup driver. Returns the other options, which have no effect."""
    idle = []
    for option in settings.pop("exec-opts", ()):
        key, _, value = (word.strip() for word in str(option).partition("="))
        if key.lower() == "native.cgroupdriver" and value in ("cgroupfs", "systemd"):
            settings["cgroup-driver"] = value
        else:
            idle.append(f"exec-opts: {option}: only native.cgroupdriver=cgroupfs and =systemd are supported")
    return idle


def _read_runtimes(settings: dict[str, Any], refusals: ConfigErrors) -> None:
    """The runtime of --runtime, or the default runtime by its name, serves containers without a runtime of their
    own."""
    configured = settings.pop("runtimes", {})
    if isinstance(configured, list):  # flags
        configured = {name: {"path": path} for name, _, path in (item.partition("=") for item in configured)}
    known: dict[str, tuple[str, ...]] = {}
    for name, value in configured.items():
        if name in ("crun", "runc") and value == {"path": name}:
            continue  # what these names mean without a setting
        with refusals.collect():
            known[name] = runtime_command(name, value)
    settings["runtimes"] = known
    name = settings.get("default-runtime")
    if name is None:
        return
    with refusals.collect():
        if "runtime" in settings:
            raise InvalidArgument("default-runtime: conflicts with runtime; set only one")
        if name not in (*configured, "runc", "crun"):
            raise InvalidArgument(f"default-runtime: {name!r} is not among the runtimes")
        program, *arguments = known.get(name, (name,))
        if arguments:
            raise InvalidArgument(f"runtimes: {name}: the default runtime can have no runtimeArgs")
        settings["runtime"] = program
