"""`shoald plan -c compose.yaml STACK`: the changes of a `docker stack deploy`, before it runs.

The docker CLI itself runs, against a socket that makes no change (`dryrun.py`), so the report is the CLI's own plan.
Services are compared as the managers compare them.
"""

from __future__ import annotations

import argparse
import json
import os
import tempfile
import threading
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any
from urllib.parse import quote

import msgspec

from api.errors import InvalidArgument, Unavailable
from api.types import lenient
from api.types.swarm import NetworkAttachmentConfig, ServiceSpec
from daemon.commands.dryrun import Change, DryRun
from daemon.commands.unixhttp import UnixConnection
from daemon.hosts import DEFAULT_HOST, split_host
from daemon.stackcli import stack
from manager.autoscaler.decide import counted
from manager.controlapi.validate import service_spec

SHOWN_MAX = 100
"""Characters of a value; longer values are cut."""


def main(words: Sequence[str]) -> str:
    """Returns the text for the user. Raises the docker CLI's complaints about the file, NotFound without a docker
    CLI."""
    parser = argparse.ArgumentParser(
        prog="shoald plan", description="What `docker stack deploy` would change. Nothing is changed."
    )
    parser.add_argument("-c", "--compose-file", action="append", required=True, help="as for docker stack deploy")
    parser.add_argument("--prune", action="store_true", help="as for docker stack deploy")
    parser.add_argument("-H", "--host", default=DEFAULT_HOST, help="unix socket of a manager's daemon")
    parser.add_argument("stack")
    given = parser.parse_args(list(words))
    kind, path, _ = split_host(given.host)
    if kind != "unix":
        raise InvalidArgument(f"{given.host}: only a unix socket can be asked")
    files = [word for file in given.compose_file for word in ("-c", file)]
    target = Path(path)
    changes = dry_run(target, [*files, *["--prune"] * given.prune, given.stack])
    return "\n".join(describe(target, changes)) or "nothing would change"


def dry_run(
    target: Path,
    arguments: Sequence[str],
    text: str | None = None,
    user: int | None = None,
    cancelled: threading.Event | None = None,
) -> list[Change]:
    """The docker CLI's intended changes. `text`, `user`, `cancelled`: see `stackcli.stack`."""
    rehearsal = DryRun(target)
    with tempfile.TemporaryDirectory(prefix="shoald-plan-") as directory:
        socket = Path(directory) / "docker.sock"
        with rehearsal.listen(socket):
            if user is not None:
                os.chown(directory, user, user)
                os.chown(socket, user, user)
            stack(socket, ["deploy", *arguments], text, user, cancelled)
    return rehearsal.changes


def describe(target: Path, changes: Sequence[Change]) -> Iterator[str]:
    """A line for each object to be made or removed, and for each service its changes."""
    networks = {each["Name"]: str(each["Id"]) for each in _request(target, "/networks")}
    for change in changes:
        noun = change.kind.removesuffix("s")
        if change.verb == "remove":
            yield f"{noun} {change.ref} would be removed"
        elif change.verb == "create":
            yield f"{noun} {change.body.get('Name', '')} would be made"
        elif change.kind == "services":
            now = _request(target, f"/services/{quote(change.ref)}")["Spec"]
            present = _spec(now, {})
            yield from compared(present, _spec(change.body, networks, present))


def compared(before: ServiceSpec, after: ServiceSpec) -> Iterator[str]:
    """The effect of a service's update. Pure."""
    old, new = flat(before), flat(after)
    changed = [name for name in sorted(old.keys() | new.keys()) if old.get(name) != new.get(name)]
    if not changed:
        return
    tasks = "its tasks would be replaced" if before.task_template != after.task_template else "its tasks stay"
    yield f"service {after.name} would change; {tasks}"
    for name in changed:
        yield f"    {name}: {_shown(old.get(name))} -> {_shown(new.get(name))}"


def flat(spec: msgspec.Struct, path: str = "") -> dict[str, Any]:
    """A spec's values other than defaults, by path; lists and maps are whole."""
    found: dict[str, Any] = {}
    for field in msgspec.structs.fields(spec):
        value = getattr(spec, field.name)
        name = f"{path}.{field.encode_name}".strip(".")
        if isinstance(value, msgspec.Struct):
            found |= flat(value, name)
        elif value and value != field.default:
            found[name] = msgspec.to_builtins(value)
    return found


def _shown(value: Any) -> str:
    text = "nothing" if value is None else json.dumps(value, ensure_ascii=False)
    return text if len(text) <= SHOWN_MAX else text[:SHOWN_MAX] + "…"


def _spec(body: Mapping[str, Any], networks: Mapping[str, str], before: ServiceSpec | None = None) -> ServiceSpec:
    """In the managers' form, with its networks by id. `before`: the service's present spec."""
    spec = service_spec(counted(lenient.decode(json.dumps(body).encode(), ServiceSpec), before))
    template = spec.task_template
    attachments: list[NetworkAttachmentConfig] = [
        msgspec.structs.replace(each, target=networks.get(each.target, each.target)) for each in template.networks
    ]
    return msgspec.structs.replace(spec, task_template=msgspec.structs.replace(template, networks=attachments))


def _request(target: Path, path: str) -> Any:
    connection = UnixConnection(str(target))
    try:
        connection.request("GET", f"/v1.44{path}")
        response = connection.getresponse()
        value = json.loads(response.read())
    except OSError as error:
        raise Unavailable(f"no daemon answers at {target}: {error}") from None
    finally:
        connection.close()
    if response.status != 200:
        raise InvalidArgument(str(value.get("message", "")))
    return value
