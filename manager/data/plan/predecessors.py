"""Finds the recorded data that each mount of a file continues. Pure."""

from collections.abc import Iterator
from typing import NamedTuple

from api.types.datarecords import DataRecord, RecordedMount
from manager.data import records
from manager.data.mountindex import MountIndex
from manager.data.places import places_of
from manager.data.plan.state import Plan, Planned


class Predecessor(NamedTuple):
    service: str
    mount: RecordedMount
    is_certain: bool = True
    """Otherwise another program had it at this path."""
    alternatives: tuple[Predecessor, ...] = ()
    """The data that further services with the same image give up at this path. Any of them may be the renamed one."""


class _Indexes:
    """Those of one service's record."""

    def __init__(self, plan: Plan, name: str, record: DataRecord) -> None:
        self.mounts = MountIndex(record.mounts)
        self.given_up = MountIndex(mount for mount in record.mounts if plan.is_given_up(mount))
        self.by_identity = {
            identity: mount
            for mount in reversed(record.mounts)
            for identity in plan.identities_of(mount.place, record.replicas)
        }
        last = {mount.place for mount in plan.last_mounts_of(name)}
        self.dropped_places = {mount.place for mount in record.mounts} - last
        """Those that an earlier deployment has dropped."""
        present = plan.view.service_named(name)
        spec = plan.spec_after(present) if present is not None else None
        self.kept_places = {place.name for place in places_of(spec)} if spec is not None else set()
        """Those that the service still mounts after the deployment, also read-only."""


class Predecessors:
    def __init__(self, plan: Plan) -> None:
        self._plan = plan
        self._indexes = {name: _Indexes(plan, name, record) for name, record in plan.records.items()}
        self._new_services = [(service, MountIndex(service.mounts)) for service in plan.services if not service.before]

    def is_still_mounted(self, earlier: Predecessor) -> bool:
        """Return whether its service still mounts it after the deployment."""
        return earlier.mount.place in self._indexes[earlier.service].kept_places

    def with_place(self, place: str) -> Iterator[Predecessor]:
        for name in self._plan.owners_of(place):
            if (mount := self._indexes[name].mounts.with_place(place)) is not None:
                yield Predecessor(name, mount)

    def possible_successors(self, earlier: Predecessor) -> list[str]:
        """Return the new services with the image of `earlier` that mount unrecorded data at its path."""
        plan = self._plan
        return [
            service.name
            for service, mounts in self._new_services
            if plan.has_same_image(earlier.service, service.spec)
            if (mount := mounts.find_overlapping(earlier.mount.target)) is not None and not plan.owners_of(mount.place)
        ]

    def match(self, service: Planned) -> list[tuple[RecordedMount, Predecessor | None]]:
        """Return each mount of the service with its predecessor. Stored facts come before the guess of a rename."""
        plan = self._plan
        # The data of a removed service with this name may have gone on under another one.
        written = (
            plan.written_afterwards
            if service.before is None
            else plan.identities_written_by(service.spec, service.replicas)
        )
        own = plan.records.get(service.name, DataRecord()).mounts
        own = [mount for mount in own if not service.has_mount(mount)]
        dropped = MountIndex(mount for mount in own if not plan.identities_of(mount.place, 1) <= written)
        matches = [(mount, self._find_recorded(service, mount, dropped)) for mount in service.mounts]
        if service.before is not None and all(earlier is not None for _, earlier in matches):
            return matches
        owners = [earlier.service for _, earlier in matches if earlier is not None]
        # A service that stays may share the volume, and must not hide the one that was renamed.
        owners += [name for mount in service.mounts for name in plan.owners_of(mount.place)]
        owners = [name for name in owners if name in plan.request.leaving and plan.has_same_image(name, service.spec)]
        if service.before is None and owners:
            matches = [(mount, earlier or self._path_of(owners[0], mount, service)) for mount, earlier in matches]
        renamed = self._renamed_candidates(service)
        return [(mount, self._choose(service, earlier, _guess_rename(mount, renamed))) for mount, earlier in matches]

    def _choose(self, service: Planned, recorded: Predecessor | None, guess: Predecessor | None) -> Predecessor | None:
        """A renamed service has its predecessor's paths, also where it mounts the data of another service."""
        if recorded is None or guess is None:
            return recorded or guess
        if service.before is not None or not guess.is_certain or recorded.service == service.name:
            return recorded
        has_other_image = not self._plan.has_same_image(recorded.service, service.spec)
        is_unrelated = has_other_image and recorded.mount.target != guess.mount.target
        return guess if self.is_still_mounted(recorded) or is_unrelated else recorded

    def _find_recorded(self, service: Planned, mount: RecordedMount, dropped: MountIndex) -> Predecessor | None:
        """Return the service's own data at that path, or else the same data, or data that has left this place."""
        names = sorted(self._indexes, key=lambda name: mount.place in self._indexes[name].dropped_places)
        if service.before is not None and service.name in self._indexes:
            # The path decides, wherever the mount's volume was before, and wherever the earlier one goes.
            if (at_path := self._indexes[service.name].mounts.at(mount.target)) is not None:
                return Predecessor(service.name, at_path)
            names.insert(0, service.name)
        identities = sorted(self._plan.identities_of(mount.place, service.replicas))
        for name in names:
            indexes = self._indexes[name]
            same = next((indexes.by_identity[key] for key in identities if key in indexes.by_identity), None)
            if same is not None:
                return Predecessor(name, self._find_at_same_path(name, mount, service) or same)
            # A new major version may mount its data a level higher.
            earlier = dropped.find_overlapping(mount.target) if name == service.name else None
            if (earlier := earlier or self._find_newer_data(name, mount, service)) is not None:
                return Predecessor(name, earlier)
        return None

    def _find_newer_data(self, name: str, mount: RecordedMount, service: Planned) -> RecordedMount | None:
        """Return the data for which the service `name` has left this mount's place, if the mount would replace it."""
        indexes = self._indexes[name]
        newer = indexes.given_up.having_left(mount.place)
        if newer is None and service.before is None and name in self._plan.request.leaving:
            # A rename is undone. The path gets older data even if the newer data stays mounted somewhere else.
            at_path = indexes.mounts.find_overlapping(mount.target)
            newer = at_path if at_path is not None and mount.place in at_path.left else None
        return None if newer is None or service.has_mount(newer) else newer

    def _find_at_same_path(self, name: str, mount: RecordedMount, service: Planned) -> RecordedMount | None:
        """The path also decides for a service that takes over from `name`, with the same program."""
        at_path = self._indexes[name].mounts.at(mount.target)
        is_successor = service.before is None and self._plan.has_same_image(name, service.spec)
        if at_path is None or not is_successor or self._indexes[name].kept_places:
            return None
        return at_path

    def _path_of(self, name: str, mount: RecordedMount, service: Planned) -> Predecessor | None:
        """Return the data that a renamed service had at this path, also if it now mounts that data at another one."""
        at_path = self._find_at_same_path(name, mount, service)
        if at_path is None or not any(own.place == at_path.place for own in service.mounts):
            return None
        return Predecessor(name, at_path)

    def _renamed_candidates(self, service: Planned) -> list[_Candidate]:
        """Return the other services with the data that they give up, those with the same image first."""
        plan = self._plan
        last = records.last_deployment(plan.view, plan.stack)
        recent = {spec.name for spec in (last.services if last is not None else ())}
        own = MountIndex(service.mounts)
        candidates = []
        for name, record in plan.records.items():
            replicas = min(record.replicas, service.replicas)
            unmounted = [mount for mount in record.mounts if mount.place not in self._indexes[name].kept_places]
            has_same_image = plan.has_same_image(name, service.spec)
            # Another service may go on writing to data that it has shared with the renamed one.
            is_replaced = has_same_image and service.before is None and name in plan.request.leaving
            given_up = [
                mount
                for mount in unmounted
                if plan.is_given_up(mount, replicas)
                or (is_replaced and own.with_place(mount.place) is None and not plan.is_taken_over(name, mount))
            ]
            if name == service.name or not given_up:
                continue
            # A deployment that has removed a service has ended it. An anonymous volume has no name to say otherwise.
            is_recent = name in recent or plan.view.service_named(name) is not None
            mounts = MountIndex(mount for mount in given_up if is_recent or mount.is_anonymous)
            candidates.append(_Candidate(name, mounts, is_recent, has_same_image))
        return sorted(candidates, key=lambda candidate: not candidate.has_same_image)


class _Candidate(NamedTuple):
    """A service that may have been renamed."""

    service: str
    given_up: MountIndex
    is_recent: bool
    has_same_image: bool


def _guess_rename(mount: RecordedMount, candidates: list[_Candidate]) -> Predecessor | None:
    """This is the one guess, because Compose gives a service no identity: a new mount continues the data that another
    service with the same image gives up at that path. The plan shows it, and the revision stores it."""
    guesses: dict[str, Predecessor] = {}
    for candidate in candidates:
        earlier = candidate.given_up.find_overlapping(mount.target)
        if earlier is not None and (candidate.is_recent or mount.is_anonymous):
            guesses.setdefault(earlier.place, Predecessor(candidate.service, earlier, candidate.has_same_image))
    if not guesses:
        return None
    first, *others = guesses.values()
    return first._replace(alternatives=tuple(other for other in others if other.is_certain))
