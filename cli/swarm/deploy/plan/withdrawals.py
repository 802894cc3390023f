"""What a deployment takes away: host names, paths, published ports and backup schedules. Pure.

No alert follows such a change, because nothing is left to be checked. So the deployment itself has to say it.
"""

from collections.abc import Collection, Iterable, Mapping
from typing import Final

import msgspec

from api.rules.labels import disposable, httplabels
from api.rules.labels.backuplabels import can_copy_mount, covers_mount
from api.rules.rollout.addresses import Address, name_port
from api.rules.volumes.datamounts import is_data
from api.types.labels import BACKUP
from api.types.mountsharing import place_of
from api.types.swarm import ServiceSpec
from cli.swarm.deploy.model import mounts_of, written_sources_by_path

SERVED: Final = "served"
BACKED_UP: Final = "backed up by its label"
"""The site's default backups may go on."""
DISPOSED: Final = "backed up"


class Withdrawal(msgspec.Struct, frozen=True, kw_only=True):
    subject: str
    """A host name, perhaps with a path; a port as `name_port` has it; or what loses its backups."""
    service: str
    what: str
    """Completes "is no longer"."""

    @property
    def plan_line(self) -> str:
        return f"{self.subject} will no longer be {self.what}"

    def is_working(self, working: Iterable[Address]) -> bool:
        host = self.subject.partition("/")[0]
        return any(address.host == host or address.name == self.subject for address in working)


def find(
    present: Mapping[str, ServiceSpec], changed: Iterable[ServiceSpec], removed: Collection[str]
) -> list[Withdrawal]:
    """Compares whole stacks, so what only moves to another service, as in a rename, is not listed."""
    planned = {name: spec for name, spec in present.items() if name not in removed}
    planned |= {spec.name: spec for spec in changed}
    prefixes: dict[str, list[str]] = {}
    for spec in planned.values():
        for host, prefix in _list_prefixes(spec):
            prefixes.setdefault(host, []).append(prefix)
    ports = {port for spec in planned.values() for port in _ports_of(spec)}
    backed_up = {
        data for spec in planned.values() if BACKUP in spec.labels for data in written_sources_by_path(spec).values()
    }
    withdrawals: dict[str, Withdrawal] = {}
    for name, spec in sorted(present.items()):
        for host, prefix in _list_prefixes(spec):
            remaining = prefixes.get(host, []) + prefixes.get(f"*.{host.partition('.')[2]}", [])
            if not any(prefix.startswith(other) for other in remaining):
                subject = host + (prefix.rstrip("/") or "/") if remaining else host
                withdrawals[subject] = Withdrawal(subject=subject, service=name, what=SERVED)
        for port in _ports_of(spec):
            if port not in ports:
                withdrawals[port] = Withdrawal(subject=port, service=name, what="published")
        keeps_schedule = name in planned and BACKUP in planned[name].labels
        has_successor = bool(written_sources_by_path(spec)) and backed_up.issuperset(
            written_sources_by_path(spec).values()
        )
        if BACKUP in spec.labels and not keeps_schedule and not has_successor:
            withdrawals[name] = Withdrawal(subject=name, service=name, what=BACKED_UP)
    return list(withdrawals.values())


def find_disposed(
    present: Mapping[str, ServiceSpec], changed: Iterable[ServiceSpec], ignored_paths: Collection[str]
) -> list[Withdrawal]:
    """The data whose backups a new `shoal.disposable` ends."""
    found = []
    for spec in changed:
        before = present.get(spec.name)
        if before is None:
            continue
        covered = {
            place_of(mount)
            for mount in mounts_of(before)
            if is_data(mount, ignored_paths) and can_copy_mount(before, mount)
            if not disposable.covers_path(before.labels, mount.target)
        }
        for mount in mounts_of(spec):
            is_disposed = disposable.covers_path(spec.labels, mount.target) and not covers_mount(spec.labels, mount)
            if is_disposed and place_of(mount) in covered:
                found.append(Withdrawal(subject=f"{mount.target} of {spec.name}", service=spec.name, what=DISPOSED))
    return found


def _list_prefixes(spec: ServiceSpec) -> list[tuple[str, str]]:
    """Returns pairs of a host name and a path. Each path ends with a slash, because `/api` does not cover `/apiary`."""
    return [
        (host, path.rstrip("/") + "/")
        for route in httplabels.routes(spec.labels)
        for host in route.hosts
        for path in route.paths or ["/"]
    ]


def _ports_of(spec: ServiceSpec) -> list[str]:
    """Nobody can rely on a number that the swarm has chosen."""
    ports = spec.endpoint_spec.ports if spec.endpoint_spec is not None else []
    return [name_port(port.published_port, port.protocol) for port in ports if port.published_port]
