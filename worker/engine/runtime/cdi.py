"""Device requests: `--gpus`, and `--device vendor.com/class=name` (CDI). Reads the host's disk.

NVIDIA's hook, which its container toolkit installs, brings the GPUs into a container. CDI's files, one for each kind of
device, say what a container needs for them.
"""

import json
import os
import shutil
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

import msgspec

from api.errors import Conflict, InvalidArgument
from api.types.container import DeviceRequest
from base import decoding
from worker.engine.runtime.cdiedits import UNSET_ID, Edits, Hook
from worker.engine.runtime.host import DeviceNode, device_node

NVIDIA_HOOK: Final = "nvidia-container-runtime-hook"
_OF_DRIVER: Final = frozenset({"compute", "compat32", "graphics", "utility", "video", "display"})
"""Capabilities that the hook hears of."""
_OF_NVIDIA: Final = _OF_DRIVER | {"gpu", "nvidia"}
CDI_DIRECTORIES: Final = ("/etc/cdi", "/var/run/cdi")
"""The later ones win."""


def resolve_edits(requests: Iterable[DeviceRequest], directories: Sequence[str] = CDI_DIRECTORIES) -> list[Edits]:
    """What the requests change in a container. Raises InvalidArgument in dockerd's words, Conflict."""
    edits: list[Edits] = []
    for request in requests:
        if request.driver == "cdi":
            edits += _cdi_edits(request.device_ids or [], directories)
            continue
        hook = shutil.which(NVIDIA_HOOK) if request.driver in ("", "nvidia") else None
        capabilities = next((group for group in request.capabilities or [] if _OF_NVIDIA.issuperset(group)), None)
        if hook is None or capabilities is None:
            kinds = " ".join(f"[{' '.join(names)}]" for names in request.capabilities or [])
            raise InvalidArgument(f'could not select device driver "{request.driver}" with capabilities: [{kinds}]')
        edits.append(_nvidia_edits(request, capabilities, hook))
    return edits


def _nvidia_edits(request: DeviceRequest, capabilities: Sequence[str], hook: str) -> Edits:
    if request.count and request.device_ids:
        raise Conflict("cannot set both Count and DeviceIDs on device request")
    chosen = request.device_ids or [str(number) for number in range(request.count)]
    visible = ",".join(chosen) if chosen else "all" if request.count < 0 else ""
    env = [f"NVIDIA_VISIBLE_DEVICES={visible}"] if visible else []
    if wanted := [capability for capability in capabilities if capability in _OF_DRIVER]:
        env.append(f"NVIDIA_DRIVER_CAPABILITIES={','.join(wanted)}")
    around = [f"{name}={value}" for name, value in os.environ.items()]
    return Edits(env=env, hooks=[Hook("prestart", hook, (NVIDIA_HOOK, "prestart"), around)])


# --- CDI ------------------------------------------------------------------------------------------------------------


class _Node(msgspec.Struct, rename="camel", frozen=True):
    path: str
    host_path: str = ""
    permissions: str = ""
    file_mode: int | None = None
    uid: int | None = None
    gid: int | None = None


class _Mount(msgspec.Struct, rename="camel", frozen=True):
    host_path: str
    container_path: str
    options: list[str] = []
    type: str = ""


class _Program(msgspec.Struct, rename="camel", frozen=True):
    hook_name: str
    path: str
    args: list[str] = []
    env: list[str] = []
    timeout: int | None = None


class _Changes(msgspec.Struct, rename="camel", frozen=True):
    env: list[str] = []
    device_nodes: list[_Node] = []
    mounts: list[_Mount] = []
    hooks: list[_Program] = []
    additional_gids: list[int] = []


class _Device(msgspec.Struct, rename="camel", frozen=True):
    name: str
    container_edits: _Changes = _Changes()


class _Kind(msgspec.Struct, rename="camel", frozen=True):
    """A file."""

    kind: str
    devices: list[_Device] = []
    container_edits: _Changes = _Changes()


def _cdi_edits(names: Sequence[str], directories: Sequence[str]) -> Iterator[Edits]:
    known: dict[str, tuple[_Kind, _Device]] = {}
    for directory in directories:
        for kind in _read_kinds(Path(directory)):
            known |= {f"{kind.kind}={device.name}": (kind, device) for device in kind.devices}
    missing = [name for name in names if name not in known]
    if missing:
        raise InvalidArgument(f"CDI device injection failed: unresolvable CDI devices {', '.join(missing)}")
    common: dict[str, _Kind] = {}
    for name in names:
        kind, device = known[name]
        common[kind.kind] = kind
        yield _convert_edits(device.container_edits)
    yield from (_convert_edits(kind.container_edits) for kind in common.values())


def _read_kinds(directory: Path) -> Iterator[_Kind]:
    """Raises InvalidArgument naming a malformed file."""
    paths = sorted(path for suffix in ("json", "yaml") for path in directory.glob(f"*.{suffix}"))
    for path in paths:
        try:
            yield decoding.convert(_read_spec_file(path), _Kind)
        except (OSError, ValueError) as error:
            raise InvalidArgument(f"CDI device injection failed: {path}: {error}") from None


def _read_spec_file(path: Path) -> Mapping[str, Any]:
    text = path.read_text()
    if path.suffix == ".json":
        return dict(json.loads(text))
    import yaml  # few hosts have such files

    try:
        return dict(yaml.safe_load(text))
    except yaml.YAMLError as error:
        raise ValueError(str(error)) from None


def _convert_edits(changes: _Changes) -> Edits:
    return Edits(
        env=changes.env,
        devices=[_convert_node(node) for node in changes.device_nodes],
        mounts=[
            {
                "source": mount.host_path,
                "destination": mount.container_path,
                "options": mount.options or ["bind"],
                "type": mount.type or "bind",
            }
            for mount in changes.mounts
        ],
        hooks=[Hook(hook.hook_name, hook.path, hook.args, hook.env, hook.timeout) for hook in changes.hooks],
        groups=changes.additional_gids,
    )


def _convert_node(node: _Node) -> DeviceNode:
    device = device_node(node.host_path or node.path, node.path, node.permissions or "rwm")
    overrides = {"mode": node.file_mode, "uid": node.uid, "gid": node.gid}
    device = msgspec.structs.replace(device, uid=UNSET_ID, gid=UNSET_ID)
    return msgspec.structs.replace(device, **{name: value for name, value in overrides.items() if value is not None})
