"""A request for a container like dockerd's (`POST /containers/create`). Pure.

Objects chosen by dockerd are named (anonymous volumes, volumes of other containers), and ids become names.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from cli.host.dockerimport.source import Container, MountPoint

SHARED = "container:"
"""Prefix of a mode that joins another container's namespace."""
_MODES = ("NetworkMode", "PidMode", "IpcMode")
_ENDPOINT_KEYS = ("IPAMConfig", "Links", "Aliases", "DriverOpts")
"""Fields of an endpoint that a user can set. All others are results."""
_SHORT_ID = 12


def create_request(container: Container, image: str, names: Mapping[str, str]) -> dict[str, Any]:
    """`image`: the target's name for the image. `names`: of all containers and networks of the source, by id."""
    config = {key: value for key, value in container.config.items() if value is not None}
    # A single empty word keeps the image's entrypoint away from a container without any.
    config["Entrypoint"] = config.get("Entrypoint") or [""]
    config["Image"] = image
    host = _host_config(container, names)
    if str(host.get("NetworkMode", "")).startswith(SHARED):  # these fields belong to the other container
        for key in ("Hostname", "Domainname", "ExposedPorts"):
            config.pop(key, None)
    if host.get("UTSMode") == "host":
        config.pop("Hostname", None)
    endpoints = {
        names.get(name, name): _convert_endpoint(container, endpoint) for name, endpoint in container.endpoints.items()
    }
    return {**config, "HostConfig": host, "NetworkingConfig": {"EndpointsConfig": endpoints}}


def needs(container: Container) -> set[str]:
    """Names and ids of containers to be made before."""
    host = container.host_config
    joined = {str(host.get(key) or "").removeprefix(SHARED) for key in _MODES if _joins_other_container(host.get(key))}
    return joined | {str(link).partition(":")[0].strip("/") for link in host.get("Links") or []}


def sort_by_dependency(containers: Sequence[Container]) -> list[Container]:
    """Each container after the containers it needs. A circle is cut somewhere: the engine will report the fault."""
    known = {key: candidate for candidate in containers for key in (candidate.id, candidate.name)}
    ordered: dict[str, Container] = {}
    begun: set[str] = set()

    def visit(container: Container) -> None:
        if container.id in begun:
            return
        begun.add(container.id)
        for need in sorted(needs(container)):
            if need in known:
                visit(known[need])
        ordered[container.id] = container

    for candidate in containers:
        visit(candidate)
    return list(ordered.values())


def _joins_other_container(mode: Any) -> bool:
    return str(mode or "").startswith(SHARED)


def _host_config(container: Container, names: Mapping[str, str]) -> dict[str, Any]:
    host = {key: value for key, value in container.host_config.items() if value is not None}
    for key in _MODES:
        mode = str(host.get(key, ""))
        if _joins_other_container(mode):
            other = mode.removeprefix(SHARED)
            host[key] = SHARED + names.get(other, other)
        elif mode in names:
            host[key] = names[mode]
    # All mounts from other containers are among the mounts by now.
    host.pop("VolumesFrom", None)
    host["Mounts"] = [_with_volume_name(mount, container.mounts) for mount in host.get("Mounts") or []]
    targets = {_bind_target(bind) for bind in host.get("Binds") or []} | {
        mount.get("Target") for mount in host["Mounts"]
    }
    host["Binds"] = [
        *(host.get("Binds") or []),
        *(
            f"{mount.source}:{mount.target}{'' if mount.writable else ':ro'}"
            for mount in container.mounts
            if mount.kind in ("volume", "bind") and mount.target not in targets
        ),
    ]
    return host


def _bind_target(bind: str) -> str:
    """Where a text of `Binds` is mounted: `SOURCE:TARGET[:OPTIONS]`, or a target alone."""
    parts = bind.split(":")
    return (parts[1] if len(parts) > 1 else parts[0]).rstrip("/") or "/"


def _with_volume_name(mount: Mapping[str, Any], mounts: Sequence[MountPoint]) -> dict[str, Any]:
    """With the volume made by dockerd."""
    if mount.get("Type") != "volume" or mount.get("Source"):
        return dict(mount)
    volume_name = next((existing.source for existing in mounts if existing.target == mount.get("Target")), "")
    return {**mount, "Source": volume_name}


def _convert_endpoint(container: Container, endpoint: Mapping[str, Any]) -> dict[str, Any]:
    converted = {key: endpoint[key] for key in _ENDPOINT_KEYS if endpoint.get(key)}
    # Engines before 25 wrote down the short id, which has changed.
    aliases = [alias for alias in converted.pop("Aliases", []) if alias != container.id[:_SHORT_ID]]
    address = endpoint.get("DesiredMacAddress")
    return {**converted, **({"Aliases": aliases} if aliases else {}), **({"MacAddress": address} if address else {})}
