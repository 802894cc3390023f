"""Compares a stack with the swarm, and has the manager check all changes before the first one is made."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Mapping

import msgspec
from msgspec.structs import replace

from api.client.client import Client, segment
from api.errors import InvalidArgument, NotFound, ShoalError
from api.types.network import Network, NetworkCreate
from api.types.servicestatus import PlannedChange, PlannedResult, PlanRequest
from api.types.swarm import ServiceSpec
from api.types.swarm_views import ServiceCreated, SpecView
from api.wire.specdiff import differences
from cli.swarm.deploy.model import SOURCE, STACK, File, Stack
from cli.swarm.deploy.swarm import Deployed


class Changes:
    """The constructor only reads. Raises InvalidArgument for a missing external object."""

    def __init__(self, client: Client, stack: Stack, current: Mapping[str, Deployed], *, prune: bool) -> None:
        self._client, self.stack, self.current = client, stack, current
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
        found = {each.name: each for each in self._client.get("/networks", list[Network])}
        for name in [*self.stack.external_networks, *(each.name for each in self.stack.networks)]:
            if name in found and found[name].scope != "swarm":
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
            listed = self._client.get(f"/{file.kind}s", list[SpecView], filters={"name": [name]})
            known = next((each.id for each in listed if each.spec["Name"] == name), "")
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

    def check(self, *, show_values: bool) -> tuple[list[str], list[str]]:
        """The plan's lines, and what the manager would refuse."""
        planned = list(self._planned())
        results = self._client.post("/swarm/plan", list[PlannedResult], PlanRequest(changes=planned))
        lines, refusals = [], []
        for change, result in zip(planned, results, strict=True):
            what = f"{change.kind.removesuffix('s')} {result.name}"
            self.notes += [f"{result.name}: {warning}" for warning in result.warnings]
            if result.error:
                refusals.append(f"cannot {change.verb} {what}: {result.error}")
                continue
            before, after = result.before, result.after
            changed = list(differences(before, after, show_values=show_values)) if before and after else []
            if change.verb == "update" and not changed:
                continue
            if change.kind == "services" and change.verb != "remove":
                self.changed.add(result.name)
            lines.append(f"{change.verb} {what}" + (f": {_effect(result.effect)}" if change.verb == "update" else ""))
            lines += changed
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
                self._client.request("DELETE", f"/services/{removed.id}")
        for network in self.networks:
            self._client.request("POST", "/networks/create", network)
        for file in self.files:
            self._ids[file.kind, file.spec.name] = self._client.post(
                f"/{file.kind}s/create", ServiceCreated, file.spec
            ).id

    def remove_old_versions(self) -> None:
        """Of secrets and configs. A version stays while a service or its rollback needs it."""
        filters = {"label": [f"{STACK}={self.stack.name}", SOURCE]}
        listed = [
            (kind, each)
            for kind in ("secret", "config")
            for each in self._client.get(f"/{kind}s", list[SpecView], filters=filters)
        ]
        old = [(kind, each.id) for kind, each in listed if (kind, each.spec["Name"]) not in self._ids]
        services = self._client.request("GET", "/services") if old else b""
        for kind, identifier in old:
            if identifier.encode() not in services:
                with contextlib.suppress(ShoalError):  # a canary's promoted spec needs it
                    self._client.request("DELETE", f"/{kind}s/{segment(identifier)}")


def _differs(wanted: NetworkCreate, found: Network) -> bool:
    subnets = {pool.subnet for pool in (wanted.ipam and wanted.ipam.config) or []}
    subnets = {each for each in subnets if found.enable_ipv6 or ":" not in each}  # the daemon leaves these out
    return (
        (wanted.driver, wanted.internal, wanted.attachable) != (found.driver, found.internal, found.attachable)
        or (wanted.enable_ipv6 is not None and wanted.enable_ipv6 != found.enable_ipv6)
        or not subnets <= {pool.subnet for pool in found.ipam.config or []}
        or not (wanted.options or {}).items() <= found.options.items()
    )


def _effect(effect: str) -> str:
    return effect.replace("would", "will") or "its tasks stay"
