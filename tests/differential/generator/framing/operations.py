"""The requests that are drawn, with the values of their parameters. They act on the objects of `scene.py`. Pure.

`$EXEC` stands for a new exec, and `$DIGEST` for the digest of the registry's image.
"""

import functools
import io
import json
import tarfile
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Literal

from lab.image import Image, archive, build, digest
from lab.network import REGISTRY

JSON, TAR = "application/json", "application/x-tar"
PULLED = f"{REGISTRY}:5000/library/busybox"
Headers = tuple[tuple[str, str], ...]
UPGRADE: Headers = (("Connection", "Upgrade"), ("Upgrade", "tcp"))


@dataclass(frozen=True)
class Operation:
    method: str
    path: str
    always: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """Parameters of each request."""
    optional: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """Up to two of these are drawn."""
    bodies: tuple[bytes, ...] = (b"",)
    """JSON, or the name of an archive."""
    headers: tuple[Headers, ...] = ((),)
    response: Literal["status", "names", "progress", "output", "websocket", "upgrade"] = "status"
    """What is compared besides the status: the names in a list, whether a stream of progress has an error, the output
    of a process, or nothing because another protocol follows."""
    since: str = "1.24"


def _tar(files: Mapping[str, bytes]) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as tar:
        for name, content in files.items():
            member = tarfile.TarInfo(name)
            member.size = len(content)
            tar.addfile(member, io.BytesIO(content))
    return buffer.getvalue()


def _image_with_own_layer() -> Image:
    """An engine reports on a layer that it does not have, so the response begins before the image is there."""
    layer = _tar({"file": bytes(100_000)})
    config = json.loads(build().config) | {"rootfs": {"type": "layers", "diff_ids": [digest(layer)]}}
    return Image(layer=layer, packed=b"", config=json.dumps(config).encode())


@functools.cache
def archives() -> Mapping[bytes, bytes]:
    """By the names that stand for them in `Operation.bodies`."""
    return {
        b"image.tar": archive(_image_with_own_layer(), "gen-loaded:v1"),
        b"files.tar": _tar({"uploaded": b"a=b&path=/tmp"}),
        b"label.tar": _tar({"Dockerfile": b"FROM busybox\nLABEL built=yes\n"}),
        b"run.tar": _tar({"Dockerfile": b"FROM busybox\nRUN true\n"}),
    }


def _json(*values: object) -> tuple[str, ...]:
    return tuple(json.dumps(value, ensure_ascii=False, separators=(",", ":")) for value in values)


_LABELS = _json({"label": ["tmp"]}, {"label": {"tmp": True}}, {"label": {"tmp": False}}, {"label": ["tmp=é"]})
_PRUNED = (*_LABELS, *_json({"label!": {"tmp": False}}))
_VOLUMES_PRUNED = _json({"all": ["1"], "label": ["tmp"]}, {"all": {"1": True}, "label": {"tmp": False}})
_BOOLEAN = ("1", "0", "true", "")
_SIGNALS = ("HUP", "1", "SIGKILL")
_STREAMS = {"stdout": ("1", "0"), "stderr": ("1", "0")}
_DATA = (b'"aGk="', b"[104,105]", b'"aGk=\\n"', b'"aG\\r\\nk="', b"[256]", b'"a"')
_STORED = tuple(b'{"Name":"gen-new","Data":%b}' % data for data in _DATA)
_NAMED = (b'{"Name":"gen-new"}', b'{"name":"gen-new","labels":{"a":null}}', b'{"Name":"gen-new","Labels":{"a":"\xe9"}}')
_LOGINS = ("e30=", "null", "{}", "bnVsbA==", "eyJ1c2VybmFtZSI6InUiLCJwYXNzd29yZCI6InAifQ==")
_WEBSOCKET: Headers = (
    ("Connection", "Upgrade"),
    ("Upgrade", "websocket"),
    ("Origin", "http://localhost"),
    ("Sec-WebSocket-Version", "13"),
    ("Sec-WebSocket-Key", "AAAAAAAAAAAAAAAAAAAAAA=="),
)

OPERATIONS = (
    Operation("GET", "/version"),
    Operation("GET", "/containers/json", {}, {"all": _BOOLEAN, "filters": _LABELS, "limit": ("1",)}, response="names"),
    Operation("GET", "/volumes", {}, {"filters": _LABELS}, response="names"),
    Operation("GET", "/networks", {}, {"filters": _LABELS}, response="names"),
    Operation("GET", "/containers/gen-up/logs", {"stdout": ("1",)}, {"stderr": _BOOLEAN}, response="output"),
    Operation("POST", "/containers/prune", {}, {"filters": (*_PRUNED, *_json({"until": ["24h"]}))}, since="1.25"),
    Operation("POST", "/volumes/prune", {}, {"filters": _VOLUMES_PRUNED}, since="1.42"),
    Operation("POST", "/networks/prune", {"filters": _PRUNED}, since="1.25"),
    Operation("POST", "/containers/gen-up/kill", {}, {"signal": _SIGNALS, "unknown": ("1",)}),
    Operation("POST", "/containers/gen-up/stop", {"t": ("1",)}, {"signal": _SIGNALS}),
    Operation("POST", "/containers/gen-up/pause"),
    Operation("POST", "/containers/gen-tmp/start", bodies=(b"", b"{}", b"null")),
    Operation("POST", "/containers/gen-kept/rename", {"name": ("gen-renamed", "gen-tmp")}),
    Operation("POST", "/containers/gen-kept/update", bodies=(b"", b"{}", b'{"CpuShares":512}', b"null")),
    Operation("DELETE", "/containers/gen-up", {}, {"force": _BOOLEAN, "v": _BOOLEAN}),
    Operation(
        "POST",
        "/containers/create",
        {"name": ("gen-new",)},
        bodies=(b'{"Image":"busybox"}', b'{"Image":"busybox","Labels":{"a":"\xe9 \xc3\xa9"}}'),
    ),
    Operation("PUT", "/containers/gen-kept/archive", {"path": ("/",)}, {"copyUIDGID": _BOOLEAN}, (b"files.tar",)),
    Operation(
        "POST", "/containers/gen-up/attach", {"logs": ("1",)}, _STREAMS, headers=((), UPGRADE), response="output"
    ),
    Operation(
        "GET", "/containers/gen-up/attach/ws", {"logs": ("1",)}, _STREAMS, headers=(_WEBSOCKET,), response="websocket"
    ),
    Operation("POST", "/containers/gen-up/exec", bodies=(b'{"Cmd":["true"]}',), response="names"),
    Operation("POST", "/exec/$EXEC/start", bodies=(b'{"Detach":false}',), headers=((), UPGRADE), response="output"),
    Operation("POST", "/exec/$EXEC/start", bodies=(b'{"Detach":true}',)),
    Operation(
        "POST",
        "/session",
        headers=tuple(
            (("Connection", "Upgrade"), ("Upgrade", protocol), ("X-Docker-Expose-Session-Uuid", "$UNIQUE"))
            for protocol in ("h2c", "h2c", "tcp", "other")
        ),
        response="upgrade",
        since="1.39",
    ),
    Operation("POST", "/volumes/create", bodies=_NAMED),
    Operation("POST", "/secrets/create", bodies=_STORED, since="1.25"),
    Operation("POST", "/configs/create", bodies=_STORED, since="1.30"),
    Operation(
        "POST", "/images/busybox/tag", {"repo": ("gen-tagged", "gen-tagged:v1")}, {"tag": ("v2", ""), "force": ("1",)}
    ),
    Operation(
        "POST",
        "/commit",
        {"container": ("gen-kept",), "repo": ("gen-committed", "gen-committed:v1")},
        {"tag": ("v2", ""), "changes": ("LABEL a=b", "LABEL a=é"), "pause": _BOOLEAN},
    ),
    Operation(
        "POST",
        "/images/create",
        {"fromImage": (PULLED, f"{PULLED}:", f"{PULLED}:latest", f"{PULLED}@$DIGEST", f"{PULLED}:latest@$DIGEST")},
        {"tag": ("1.35", "$DIGEST", ""), "platform": ("linux",)},
        response="progress",
    ),
    Operation(
        "POST",
        "/images/create",
        {"fromSrc": ("-",), "repo": ("gen-imported", "gen-imported:v1")},
        {"tag": ("v2", ""), "changes": ("LABEL a=b",), "message": ("é",)},
        (b"files.tar",),
        response="progress",
    ),
    Operation("POST", "/images/load", {}, {"quiet": _BOOLEAN}, (b"image.tar",), response="progress"),
    Operation(
        "POST",
        "/build",
        {"t": ("gen-built",), "networkmode": ("none",), "forcerm": ("1",)},
        {
            "labels": _json({"a": "b"}, {"a": None}, None),
            "buildargs": _json({"a": None}, None),
            "ulimits": _json(
                [{"name": "nofile", "soft": 99, "hard": 99}], [{"Name": "nofile", "Soft": 99, "Hard": 99}]
            ),
            "q": _BOOLEAN,
        },
        (b"label.tar", b"run.tar"),
        ((), *((("X-Registry-Config", logins),) for logins in _LOGINS)),
        response="progress",
    ),
)
