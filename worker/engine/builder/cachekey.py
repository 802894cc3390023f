"""The cache keys of a Dockerfile's steps, as BuildKit computes them. Pure.

BuildKit hashes the JSON of its own descriptions of steps, byte for byte: names, order and left-out zeros are its. A
step that has no key here is never found in a cache of BuildKit's, nor found by BuildKit in ours.
"""

import base64
import json
import posixpath
from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from base.text import parse_whole_number
from worker.engine.builder.dockerfile.mountflags import DEFAULT_AGENT, MountRequest
from worker.engine.images.platforms import Platform
from worker.engine.images.reference import digest_of
from worker.engine.remotecache.chains import CONTENT, Key, Link

_ALL = digest_of(b"/")
_NONE = -1
"""Stands for an input that is not there, and for modes and times that are kept."""
_NETWORKS = {"": 0, "host": 1, "none": 2}
_COPY = (
    "src", "dest", "owner", "mode", "followSymlink", "dirCopyContents", "attemptUnpackDockerCompatibility",
    "createDestPath", "allowWildcard", "allowEmptyWildcard", "timestamp", "modeStr",
)  # fmt: skip
"""The order of a copy's fields."""
_SECRET_KINDS = {"secret": (1, "secretOpt"), "ssh": (2, "SSHOpt")}
"""Mounts of what the client hands over. BuildKit's keys don't cover its content, and so don't those of this engine."""
_ESCAPED = {char: f"\\u{ord(char):04x}" for char in "<>&\u2028\u2029"}


class Files(msgspec.Struct, frozen=True):
    """The keys of a file system. Each of them is enough."""

    keys: tuple[Key, ...] = ()
    """Empty for no files at all, and for unknown keys."""
    known: bool = True

    @property
    def is_cacheable(self) -> bool:
        """Whether a cache could have them: BuildKit exports no step without an input, such as a WORKDIR on scratch."""
        return not self.keys or any(key.inputs for key in self.keys)


UNKNOWN = Files(known=False)


class Copied(msgspec.Struct, frozen=True):
    """Files that a step takes from one source."""

    files: Files
    """UNKNOWN for a directory of the client's, which is known by its content alone."""
    sources: Sequence[str]
    """Paths and patterns."""
    content: str = ""
    """Their digest (`steps.contenthash`); "" for none."""
    plain: bool = False
    """The one source is a document of the Dockerfile."""


def heredoc_source(name: str, data: bytes) -> Copied:
    """A document in the Dockerfile, as a file to copy."""
    encoded = base64.b64encode(data).decode()
    action = {"path": normalize_from_root(name), "mode": 0o644, "data": encoded, "timestamp": _NONE}
    return Copied(_make_keys(_file_operation([action], [[_NONE, _NONE, 0]]), []), [name], plain=True)


def base_image(chain: str, manifests: Sequence[str], platform: Platform) -> Files:
    """The files of an image. `chain`: of its layers. `manifests`: the digests by which registries know the image."""
    about = [
        _encode_go_json(
            {"Digest": digest, "OS": platform.os, "Arch": platform.architecture, "Variant": platform.variant}
        )
        for digest in manifests
    ]
    known = [*map(digest_of, about), chain]
    return Files(tuple(Key(digest_of(f"buildkit.source.v0:{digest}".encode())) for digest in known if digest))


def run(
    files: Files,
    words: Sequence[str],
    env: Mapping[str, str],
    config: Mapping[str, Any],
    platform: Platform,
    network: str = "",
    mounts: Sequence[MountRequest] = (),
    mounted: Mapping[str, Copied] | None = None,
) -> Files:
    """The files after a RUN.

    Args:
        env: in BuildKit's order.
        mounted: the files of mounts by their origins, with the sources in the order of `sort_mounts`.
    """
    if not files.keys or network not in _NETWORKS:
        return UNKNOWN
    inputs = [[Link(key, _ALL) for key in files.keys]]
    inputs += [
        _links_of_source(origin, _selector_digest([normalize_from_root(path) for path in origin.sources]))
        for origin in (mounted or {}).values()
    ]
    positions = {origin: number for number, origin in enumerate(mounted or {}, 1)}
    described = [_describe_mount(mount, positions) for mount in sort_mounts(mounts) if mount.target]
    secrets = [
        _omit_empty({"ID": mount.id, "name": mount.env, "optional": not mount.required})
        for mount in mounts
        if mount.env
    ]
    if not all(described) or not all(inputs) or _has_common_key(inputs):
        return UNKNOWN
    agents = [mount.target for mount in mounts if mount.kind == "ssh"]
    if agents and "SSH_AUTH_SOCK" not in env:
        env = {**env, "SSH_AUTH_SOCK": agents[0]}
    meta = {
        "args": list(words),
        "env": [f"{name}={value}" for name, value in env.items()],
        "cwd": config.get("WorkingDir") or "/",
        "user": config.get("User") or "",
        "removeMountStubsRecursive": True,
    }
    about = {
        "Type": "buildkit.exec.v0",
        "Exec": _omit_empty({
            "meta": _omit_empty(meta),
            "mounts": [{"dest": "/"}, *described] if described else [],
            "network": _NETWORKS[network],
            "secretenv": secrets,
        }),
        "OS": platform.os,
        "Arch": platform.architecture,
        "Variant": platform.variant,
    }  # fmt: skip
    return _make_keys(_encode_go_json(about), inputs)


def sort_mounts(mounts: Sequence[MountRequest]) -> list[MountRequest]:
    """Mounts as BuildKit orders them."""
    return sorted(
        mounts,
        key=lambda mount: (_SECRET_KINDS[mount.kind][0], "") if mount.kind in _SECRET_KINDS else (0, mount.target),
    )


def _describe_mount(mount: MountRequest, positions: Mapping[str, int]) -> dict[str, Any]:
    """The description of a mount; empty for one that has none here."""
    about: dict[str, Any] = {"input": _NONE, "dest": mount.target}
    if mount.kind in _SECRET_KINDS:
        kind, name = _SECRET_KINDS[mount.kind]
        options = {
            "ID": mount.id if mount.id != DEFAULT_AGENT else "",
            "uid": mount.uid,
            "gid": mount.gid,
            "mode": mount.mode,
            "optional": not mount.required,
        }
        return {**about, "mountType": kind, name: _omit_empty(options)}
    about["output"] = _NONE
    if mount.kind == "tmpfs":
        return {**about, "mountType": 4, "TmpfsOpt": _omit_empty({"size": mount.size})}
    if not mount.writable:
        about["readonly"] = True
    if mount.kind == "bind":
        return _omit_empty({**about, "input": positions[mount.origin]})
    if mount.origin or (mount.mode, mount.uid, mount.gid) != (0o755, 0, 0):
        return {}
    usual = mount.id == mount.target and mount.sharing == "shared"
    return {**about, "mountType": 3, "cacheOpt": {"ID": f"/{mount.target}"} if usual else {}}


def _links_of_source(copied: Copied, selector: str) -> list[Link]:
    """What finds the user of some files: where they come from, and their content."""
    content = [Link(Key(copied.content, output=CONTENT))] if copied.content else []
    return [*(Link(key, selector) for key in copied.files.keys), *content]


def keys_after_workdir(files: Files, path: str, user: str) -> Files:
    """The files after a WORKDIR."""
    if not files.known or path == "/":
        return files
    below = 0 if files.keys else _NONE
    action = {"path": path, "mode": 0o755, "makeParents": True, "owner": _encode_owner(user, below), "timestamp": _NONE}
    return _make_keys(_file_operation([action], [[below, _NONE, 0]]), [_links_to_all(files)] if files.keys else [])


def copy(
    files: Files,
    copied: Sequence[Copied],
    destination: str,
    *,
    chown: str = "",
    chmod: str = "",
    unpack: bool = False,
    linked: bool = False,
) -> Files:
    """The files after a COPY or ADD. `linked`: as a layer of its own, which does not know the files below."""
    if not files.known:
        return UNKNOWN
    if linked and not chmod and files.keys:
        own = copy(Files(), copied, destination, chown=chown, unpack=unpack)
        merge = {"Type": "buildkit.merge.v0", "Merge": {"inputs": [{}, {"input": 1}]}}
        return _make_keys(_encode_go_json(merge), [_links_to_all(files), _links_to_all(own)]) if own.known else UNKNOWN
    names = [posixpath.basename(normalize_from_root(source)) for origin in copied for source in origin.sources]
    below = 0 if files.keys else _NONE
    inputs = [_links_to_all(files)] if files.keys else []
    for origin in copied:
        paths = sorted((normalize_from_root(source) for source in origin.sources), reverse=True)
        inputs.append(_links_of_source(origin, _selector_digest(paths)))
    # BuildKit's keys don't tell apart `/a/x` and `/b/x` of the stage's own base, or the order of two files `x`.
    if len(set(names)) < len(names) or not all(inputs) or _has_common_key(inputs):
        return UNKNOWN
    exact = int(chmod, 8) if chmod and not chmod.strip("01234567") else None
    look = {"mode": _NONE if not chmod else exact or 0, "modeStr": chmod if exact is None else ""}
    options = {"followSymlink": True, "dirCopyContents": True, "allowWildcard": True, "allowEmptyWildcard": True}
    actions: list[dict[str, Any]] = []
    positions: list[list[int]] = []
    for position, origin in enumerate(copied, len(inputs) - len(copied)):
        for source in origin.sources:
            about: dict[str, Any] = {
                "src": posixpath.basename(normalize_from_root(source)) or "/",
                "dest": destination,
                "owner": _encode_owner(chown, below),
                "createDestPath": True,
                "timestamp": _NONE,
                **look,
                **({} if origin.plain else {**options, "attemptUnpackDockerCompatibility": unpack}),
            }
            actions.append({name: about[name] for name in _COPY if name in about})
            positions.append([len(inputs) + len(positions) - 1 if positions else below, position, _NONE])
    positions[-1][-1] = 0
    return _make_keys(_file_operation(actions, positions), inputs)


def _selector_digest(paths: Sequence[str]) -> str:
    return digest_of("\0".join(paths).encode("utf-8", "surrogateescape"))


def _has_common_key(inputs: Sequence[Sequence[Link]]) -> bool:
    """Whether two inputs have a key in common."""
    keys = [key for links in inputs for key in {link.key.id for link in links}]
    return len(set(keys)) < len(keys)


def normalize_from_root(path: str) -> str:
    """A path from the top directory, normalized."""
    return "/" + posixpath.normpath(f"/{path}").lstrip("/")


def _links_to_all(files: Files) -> list[Link]:
    return [Link(key) for key in files.keys]


def _make_keys(about: bytes, inputs: Sequence[Sequence[Link]]) -> Files:
    return Files((Key(digest_of(about), inputs),))


def _encode_owner(text: str, below: int) -> dict[str, Any] | None:
    """`user:group`. BuildKit looks names up in the files below."""
    if not text:
        return None
    owner = {}
    for kind, name in zip(("user", "group"), text.split(":", 1), strict=False):
        number = 0 if name == "root" else parse_whole_number(name)
        named = _omit_empty({"name": name, "input": below})
        owner[kind] = {"User": _omit_empty({"byId": number}) if number is not None else {"byName": named}}
    return owner


def _file_operation(actions: Sequence[Mapping[str, Any]], positions: Sequence[Sequence[int]]) -> bytes:
    """`positions`: numbers of the input, the second input and the output of each action. Inputs of later actions are
    counted on."""
    usual = all(
        (first == 0 if number == 0 else first == len(positions) + number - 1) and second in (_NONE, 1)
        for number, (first, second, _output) in enumerate(positions)
    )
    encoded = [base64.b64encode(_encode_go_json(_omit_empty(action))).decode() for action in actions]
    about: dict[str, Any] = {"Type": "buildkit.file.v0", "Actions": encoded}
    return _encode_go_json(about if usual else {**about, "indexes": positions})


def _omit_empty(about: Mapping[str, Any]) -> dict[str, Any]:
    """Without zeros, as Go writes them with `omitempty`."""
    return {key: value for key, value in about.items() if value}


def _encode_go_json(about: Mapping[str, Any]) -> bytes:
    """As Go writes it."""
    fields = {key: value for key, value in about.items() if value or key != "Variant"}
    text = json.dumps(fields, separators=(",", ":"), ensure_ascii=False)
    return "".join(_ESCAPED.get(char, char) for char in text).encode("utf-8", "surrogateescape")
