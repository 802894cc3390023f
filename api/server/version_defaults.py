"""Defaults of the API's versions, written out in requests for containers. Pure.

Defaults have changed with the versions. They are settled here, once: the engine stores the client's meaning, and
neither a start nor an inspection needs to know the client's version.
"""

import msgspec

from api.errors import InvalidArgument, NotSupported
from api.rules.network.networkcheck import is_family_enabled
from api.types.container import DEVICE_LIMITS, CreateBody, CreateOptions, HostConfig, UpdateBody
from api.types.endpoint import EndpointSettings
from api.types.mount import Mount
from api.types.network import OPTION_IPV4, OPTION_IPV6, NetworkCreate
from api.types.since import Version
from api.types.swarm import BindOptions

_OUTER = ("memory", "memory_swap", "cpu_shares", "cpuset_cpus")
"""Limits that clients of API 1.24 may name outside of `HostConfig`."""
_OLD_MAC = "The container-wide MacAddress field is now deprecated. It should be specified in EndpointsConfig instead."
_OTHER_DRIVER = (
    "WARNING: the container-wide volume-driver configuration is ignored for volumes specified via 'mount'. Use "
    "'--mount type=volume,volume-driver=...' instead"
)


def apply_version_defaults(body: CreateBody, version: Version, platform: str = "") -> tuple[CreateBody, CreateOptions]:
    """The request as its version means it. Raises InvalidArgument."""
    host = body.host_config
    warnings: list[str] = []
    if version < (1, 25):
        outer = {name: getattr(host, name) or getattr(body, name) for name in _OUTER}
        host = msgspec.structs.replace(host, auto_remove=False, **outer)  # the client itself removes containers
        if host.device_requests:
            raise NotSupported("HostConfig.DeviceRequests is not supported by this engine")
        if " " in (body.hostname or ""):  # since 1.25 the container has two names then
            raise InvalidArgument(f"invalid hostname format: {body.hostname}")
    else:
        host = _with_current_defaults(host)
        settings = body.networking_config.endpoints_config or {}
        body.networking_config.endpoints_config = {
            "bridge" if name == "default" else name: endpoint for name, endpoint in settings.items()
        }
    if version < (1, 42):
        host = msgspec.structs.replace(host, console_size=None)
    ipc = host.ipc_mode or ("shareable" if version < (1, 40) else "")  # later the engine's own default counts
    mounts = host.mounts
    if isinstance(mounts, list):
        mounts = [_apply_mount_defaults(mount, version) for mount in mounts]
    volumes = [mount.volume_options for mount in host.mounts or [] if mount.type == "volume"]
    named = [
        volume is not None and volume.driver_config is not None and volume.driver_config.name for volume in volumes
    ]
    if version >= (1, 48) and host.volume_driver and not all(named):
        warnings.append(_OTHER_DRIVER)
    if version >= (1, 52) and (
        empty := sorted(port for port, bound in (host.port_bindings or {}).items() if not bound)
    ):
        warnings.append(f"PortBindings has no binding for {', '.join(empty)}. To publish on a free port, use [{{}}].")
    _require_one_network(body, version)
    if version < (1, 44):
        settings = body.networking_config.endpoints_config or {}
        body.networking_config.endpoints_config = {
            name: adapt_endpoint(endpoint, version) for name, endpoint in settings.items()
        }
    if version < (1, 48):  # a connection has the priority at any version
        for endpoint in (body.networking_config.endpoints_config or {}).values():
            endpoint.gw_priority = 0
    if version >= (1, 44):
        if body.mac_address:
            warnings.append(_OLD_MAC)
            body = _with_mac_address(body, host)
        elif not _is_shared(host.network_mode):  # older clients read the address of the main network there
            own = (body.networking_config.endpoints_config or {}).get(host.network_mode) or EndpointSettings()
            body = msgspec.structs.replace(body, mac_address=own.mac_address)
    return (
        msgspec.structs.replace(body, host_config=msgspec.structs.replace(host, ipc_mode=ipc, mounts=mounts)),
        CreateOptions(platform=platform, readonly_recursive=version >= (1, 44), warnings=warnings),
    )


def _with_current_defaults(host: HostConfig) -> HostConfig:
    """The defaults since 1.25, written out. Null stands for an unlimited number of processes."""
    restart = host.restart_policy
    return msgspec.structs.replace(
        host,
        network_mode="bridge" if host.network_mode in ("", "default") else host.network_mode,
        restart_policy=restart if restart.name else msgspec.structs.replace(restart, name="no"),
        oom_kill_disable=bool(host.oom_kill_disable),
        pids_limit=host.pids_limit if (host.pids_limit or 0) > 0 else None,
    )


def settle_update(body: UpdateBody, version: Version) -> UpdateBody:
    """Since 1.40, a limit of 0 processes or less removes the limit. Before, 0 left the limit unchanged. Limits
    of single devices count since 1.55."""
    if version < (1, 55):
        body = msgspec.structs.replace(body, **dict.fromkeys(DEVICE_LIMITS))
    limit = body.pids_limit
    if limit is None or limit > 0 or (version < (1, 40) and limit < 0):
        return body
    return msgspec.structs.replace(body, pids_limit=None if version < (1, 40) else 0)


def settle_network(body: NetworkCreate) -> NetworkCreate:
    """The families of addresses, named by a field or by an option of the driver. Raises InvalidArgument."""
    options = body.options or {}
    ipv4 = is_family_enabled(body.enable_ipv4, options, OPTION_IPV4)
    ipv6 = is_family_enabled(body.enable_ipv6, options, OPTION_IPV6)
    return msgspec.structs.replace(body, enable_ipv4=ipv4, enable_ipv6=ipv6)


def adapt_endpoint(settings: EndpointSettings | None, version: Version) -> EndpointSettings:
    """A client's requested settings for one network. Before 1.44, clients could not request a MAC address."""
    endpoint_settings = settings or EndpointSettings()
    return endpoint_settings if version >= (1, 44) else msgspec.structs.replace(endpoint_settings, mac_address="")


def _require_one_network(body: CreateBody, version: Version) -> None:
    networks = sorted(body.networking_config.endpoints_config or {})
    if version < (1, 44) and len(networks) > 1:
        raise InvalidArgument(f"Container cannot be created with multiple network endpoints: {', '.join(networks)}")


def _with_mac_address(body: CreateBody, host: HostConfig) -> CreateBody:
    """The container's MAC address goes to the settings of the main network, and may stand there already."""
    main = host.network_mode
    endpoints = dict(body.networking_config.endpoints_config or {})
    endpoint = endpoints.get(main) or EndpointSettings()
    # The container joins every network in `endpoints`, so the main network is not added beside others. The engine
    # gives the address to the container's first network then.
    without_main = bool(endpoints) and main not in endpoints
    takers = endpoints.values() if without_main else [endpoint]
    if all(endpoint.mac_address not in ("", body.mac_address) for endpoint in takers):
        raise InvalidArgument(
            "the container-wide MAC address must match the endpoint-specific MAC address for the main network, or be "
            "left empty"
        )
    if without_main or _is_shared(main):
        return body
    endpoints[main] = msgspec.structs.replace(endpoint, mac_address=body.mac_address)
    settings = msgspec.structs.replace(body.networking_config, endpoints_config=endpoints)
    return msgspec.structs.replace(body, networking_config=settings)


def _is_shared(mode: str) -> bool:
    """Whether the container has no link for a MAC address."""
    return mode in ("none", "host") or mode.startswith("container:")


_OPTIONS = {"bind": "bind_options", "volume": "volume_options", "tmpfs": "tmpfs_options", "image": "image_options"}


def _apply_mount_defaults(mount: Mount, version: Version) -> Mount:
    """Options for a different type of mount are errors since 1.42. Before, they were ignored."""
    if mount.type == "image" and version < (1, 48):
        raise InvalidArgument('Mount type "Image" needs API v1.48 or newer')
    for kind, name in _OPTIONS.items():
        if kind != mount.type and getattr(mount, name) is not None:
            if version >= (1, 42):
                field = "".join(word.title() for word in name.split("_"))
                raise InvalidArgument(f'{field} must not be specified on mount type "{mount.type}"')
            mount = msgspec.structs.replace(mount, **{name: None})
    if version < (1, 45) and mount.volume_options is not None and mount.volume_options.subpath:
        raise InvalidArgument("VolumeOptions.Subpath needs API v1.45 or newer")
    options = mount.bind_options or BindOptions()
    if version < (1, 44):
        if options.read_only_force_recursive:
            raise InvalidArgument("BindOptions.ReadOnlyForceRecursive needs API v1.44 or newer")
        if mount.type == "bind" and mount.read_only:
            mount = msgspec.structs.replace(
                mount, bind_options=msgspec.structs.replace(options, read_only_non_recursive=True)
            )
    return mount
