"""Compares a stack with the swarm, and has the manager check all changes before the first one is made."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Mapping
from typing import Any

import msgspec
from msgspec.structs import replace

from api.client.remote import Remote, segment
from api.client.stackplan import flat
from api.errors import InvalidArgument, NotFound, ShoalError
from api.types.network import NetworkCreate
from api.types.servicestatus import PlannedChange, PlannedResult, PlanRequest
from api.types.swarm import ServiceSpec
from cli.swarm.deploy.model import IMAGE_ID, SOURCE, STACK, File, Stack
from cli.swarm.deploy.swarm import Deployed, Json

SHOWN_MAX = 100
_DEFAULT_NAMES = "TaskTemplate.ContainerSpec."


class Changes:
    """The constructor only reads. Raises InvalidArgument for a missing external object."""

    def __init__(self, remote: Remote, stack: Stack, current: Mapping[str, Deployed], *, prune: bool) -> None:
        self._remote, self.stack, self.current = remote, stack, current
        self.notes: list[str] = []
        self.networks = self._missing_networks()
        self._ids: dict[tuple[str, str], str] = {}
        self.files = self._missing_files()
        orphans = sorted(current.keys() - {each.spec.name for each in stack.services})
        self.removed = [current[name] for name in orphans] if prune else []
        self.notes += [f"{name}: is not in the file; --prune removes it" for name in orphans if not prune]
        self.changed: set[str] = set()
        """After `check`: the services to create or update."""

    def _missing_networks(self) -> list[NetworkCreate]:
        found = {each["Name"]: each for each in self._remote.get("/networks")}
        for name in [*self.stack.external_networks, *(each.name for each in self.stack.networks)]:
            if name in found and found[name]["Scope"] != "swarm":
                raise InvalidArgument(
                    f"cannot use the network {name}: it exists on this host only. If `docker compose up` created it, "
                    "run `docker compose down`, or choose another name for the stack"
                )
        for name in self.stack.external_networks:
            if name not in found:
                raise InvalidArgument(
                    f"the external network {name} does not exist: create it with docker network create -d overlay"
                )
        for network in self.stack.networks:
            if network.name in found and _differs(network, found[network.name]):
                self.notes.append(f"network {network.name}: keeps its settings, which cannot change; rename it")
        return [each for each in self.stack.networks if each.name not in found]

    def _missing_files(self) -> list[File]:
        missing = []
        for file in self.stack.files:
            name = file.spec.name
            listed = self._remote.get(f"/{file.kind}s", filters={"name": [name]})
            known = next((each["ID"] for each in listed if each["Spec"]["Name"] == name), "")
            if not known and file.external:
                raise InvalidArgument(
                    f"the external {file.kind} {name} does not exist: create it with docker {file.kind} create"
                )
            self._ids[file.kind, name] = known or f"new-{file.kind}-{name}"
            missing += [] if known else [file]
        return missing

    def spec(self, wanted: ServiceSpec) -> ServiceSpec:
        """With the IDs of secrets and configs, and with what the file leaves to the swarm."""
        task, container = wanted.task_template, wanted.task_template.container_spec
        container = replace(
            container,
            secrets=[replace(each, secret_id=self._ids["secret", each.secret_name]) for each in container.secrets],
            configs=[replace(each, config_id=self._ids["config", each.config_name]) for each in container.configs],
        )
        spec = replace(wanted, task_template=replace(task, container_spec=container))
        if (current := self.current.get(wanted.name)) is None:
            return spec
        task = replace(spec.task_template, force_update=current.spec.task_template.force_update)
        scaled = spec.mode.replicated is not None and spec.mode.replicated.replicas is None
        mode = current.spec.mode if scaled and current.spec.mode.replicated is not None else spec.mode
        return replace(spec, task_template=task, mode=mode)

    def check(self) -> tuple[list[str], list[str]]:
        """The plan's lines, and what the manager would refuse."""
        planned = list(self._planned())
        content = self._remote.raw("POST", "/swarm/plan", PlanRequest(changes=planned))
        lines, refusals = [], []
        for change, result in zip(planned, msgspec.json.decode(content, type=list[PlannedResult]), strict=True):
            what = f"{change.kind.removesuffix('s')} {result.name}"
            self.notes += [f"{result.name}: {warning}" for warning in result.warnings]
            if result.error:
                refusals.append(f"cannot {change.verb} {what}: {result.error}")
                continue
            differences = list(_differences(result))
            if change.verb == "update" and not differences:
                continue
            if change.kind == "services" and change.verb != "remove":
                self.changed.add(result.name)
            lines.append(f"{change.verb} {what}" + (f": {_effect(result.effect)}" if change.verb == "update" else ""))
            lines += differences
        return lines, refusals

    def _planned(self) -> Iterator[PlannedChange]:
        for removed in self.removed:
            yield PlannedChange(verb="remove", kind="services", ref=removed.id)
        for network in self.networks:
            yield PlannedChange(verb="create", kind="networks", body=msgspec.to_builtins(network))
        for file in self.files:
            ref, body = self._ids[file.kind, file.spec.name], msgspec.to_builtins(file.spec)
            yield PlannedChange(verb="create", kind=f"{file.kind}s", ref=ref, body=body)
        for service in self.stack.services:
            current, body = self.current.get(service.spec.name), msgspec.to_builtins(self.spec(service.spec))
            verb, ref = ("create", "") if current is None else ("update", current.id)
            yield PlannedChange(verb=verb, kind="services", ref=ref, body=body, local_image=service.build)

    def prepare(self) -> None:
        """Everything but the creation and update of services. Removed services free their ports first."""
        for removed in self.removed:
            with contextlib.suppress(NotFound):
                self._remote.call("DELETE", f"/services/{removed.id}")
        for network in self.networks:
            self._remote.call("POST", "/networks/create", network)
        for file in self.files:
            self._ids[file.kind, file.spec.name] = self._remote.call("POST", f"/{file.kind}s/create", file.spec)["ID"]

    def remove_old_versions(self) -> None:
        """Of secrets and configs. A version stays while a service or its rollback needs it."""
        filters = {"label": [f"{STACK}={self.stack.name}", SOURCE]}
        listed = [
            (kind, each) for kind in ("secret", "config") for each in self._remote.get(f"/{kind}s", filters=filters)
        ]
        old = [(kind, each["ID"]) for kind, each in listed if (kind, each["Spec"]["Name"]) not in self._ids]
        services = self._remote.raw("GET", "/services") if old else b""
        for kind, identifier in old:
            if identifier.encode() not in services:
                with contextlib.suppress(ShoalError):  # a canary's promoted spec needs it
                    self._remote.call("DELETE", f"/{kind}s/{segment(identifier)}")


def _differs(wanted: NetworkCreate, found: Json) -> bool:
    subnets = {pool.subnet for pool in (wanted.ipam and wanted.ipam.config) or []}
    subnets = {each for each in subnets if found["EnableIPv6"] or ":" not in each}  # the daemon leaves these out
    return (
        (wanted.driver, wanted.internal, wanted.attachable) != (found["Driver"], found["Internal"], found["Attachable"])
        or (wanted.enable_ipv6 is not None and wanted.enable_ipv6 != found["EnableIPv6"])
        or not subnets <= {pool.get("Subnet") for pool in found["IPAM"]["Config"] or []}
        or not (wanted.options or {}).items() <= (found["Options"] or {}).items()
    )


def _effect(effect: str) -> str:
    return effect.replace("would", "will") or "its tasks stay"


def _differences(result: PlannedResult) -> Iterator[str]:
    if result.before is None or result.after is None:
        return
    old, new = _entries(result.before), _entries(result.after)
    for name in sorted(old.keys() | new.keys()):
        if old.get(name) == new.get(name):
            continue
        if name.startswith("Env."):  # values are often passwords, and the output often a CI log
            yield f"    {name}: {'added' if name not in old else 'changed' if name in new else 'removed'}"
        else:
            yield f"    {name}: {_shown(old.get(name))} -> {_shown(new.get(name))}"


def _entries(spec: ServiceSpec) -> dict[str, Any]:
    """As `flat`, with an entry for each label, variable, secret and config."""
    found: dict[str, Any] = {}
    for path, value in flat(spec).items():
        name = path.removeprefix(_DEFAULT_NAMES).removeprefix("TaskTemplate.")
        name = "ContainerLabels" if path == f"{_DEFAULT_NAMES}Labels" else name
        if name == "ContainerLabels" and (pin := spec.task_template.pinned_image) is not None:
            value = {key: each for key, each in value.items() if (key, each) != (IMAGE_ID, pin.id)}  # as PinnedImage
        elif name == "Env":
            value = dict(each.partition("=")[::2] for each in value)
        elif name in ("Secrets", "Configs"):
            value = {each["File"]["Name"]: _reference(each, name) for each in value if each.get("File")}
        found |= {f"{name}.{key}": each for key, each in value.items()} if isinstance(value, dict) else {name: value}
    return found


def _reference(reference: Json, kind: str) -> str:
    file = reference["File"]
    name = reference.get(f"{kind.removesuffix('s')}Name")
    return f"{name} ({file.get('UID')}:{file.get('GID')} {file.get('Mode', 0):04o})"


def _shown(value: Any) -> str:
    text = "none" if value is None else value if isinstance(value, str) else msgspec.json.encode(value).decode()
    return text if len(text) <= SHOWN_MAX else text[:SHOWN_MAX] + "..."
