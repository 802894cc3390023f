"""Whether the settings of a new container fit together. Pure."""

from api.errors import InvalidArgument
from api.types.container import ContainerConfig, HostConfig
from worker.engine.containers.config.links import UNDEFINED

_SHARED_NETWORK = ("host", "container:")


def check_conflicts(config: ContainerConfig, host: HostConfig) -> None:
    """Raises InvalidArgument with Docker's texts if two settings of a request exclude each other. `config` is the
    client's, without the image's."""
    mode = host.network_mode
    if mode == "container:":
        raise InvalidArgument("invalid container format container:<name|id>")
    if mode.startswith("container:"):
        if config.hostname:
            raise InvalidArgument("conflicting options: hostname and the network mode")
        if host.links:
            raise InvalidArgument(UNDEFINED.format("container type network"))
        if host.dns:
            raise InvalidArgument("conflicting options: dns and the network mode")
        if host.extra_hosts:
            raise InvalidArgument("conflicting options: custom host-to-IP mapping and the network mode")
    if config.mac_address and mode.startswith(_SHARED_NETWORK):
        raise InvalidArgument("conflicting options: mac-address and the network mode")
    if mode.startswith("container:"):
        if host.port_bindings or host.publish_all_ports:
            raise InvalidArgument("conflicting options: port publishing and the container type network mode")
        if config.exposed_ports:
            raise InvalidArgument("conflicting options: port exposing and the container type network mode")
    if config.hostname and host.uts_mode == "host":
        raise InvalidArgument("conflicting options: hostname and the UTS mode")


def check_removal(host: HostConfig) -> None:
    """Raises InvalidArgument if a container is to be both removed and started again after its end."""
    if host.auto_remove and host.restart_policy.name not in ("", "no"):
        raise InvalidArgument("can't create 'AutoRemove' container with restart policy")
