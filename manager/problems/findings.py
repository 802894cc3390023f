"""What the rules have last found in the store, and which services have to be judged again. Pure."""

from collections.abc import Iterable, Sequence
from typing import Final

from api.types.objects import Service
from api.types.overview import Problem
from api.types.volumesets import VolumeSet
from manager.problems.rules import SOUND_NS, check_service, find_stored_problems, is_sound
from manager.store import tables
from manager.store.memory import Change
from manager.store.view import View

_OF_NO_SERVICE: Final = frozenset(
    table.name
    for table in (
        tables.ALERT_RECEIVERS,
        tables.ATTACHMENTS,
        tables.NETWORKS,
        tables.STACK_LOCKS,
        tables.STACK_REVISIONS,
        tables.STACK_VALUES,
    )
)
"""The tables that change often, and that `check_service` does not read. A change of any other may concern every
service."""


class Findings:
    def __init__(self) -> None:
        self._of_services: dict[str, list[Problem]] = {}
        """By the ID of each service that has problems."""
        self._sound_at: dict[str, int] = {}
        """By service ID: when it was found sound. A change removes the entry."""
        self._stored: list[Problem] | None = None

    def note_changes(self, view: View, changes: Sequence[Change], *, is_complete: bool) -> None:
        if changes or not is_complete:
            self._stored = None
        if not is_complete:
            self._sound_at.clear()
        for change in changes:
            if change.table == tables.SERVICES.name:
                self._sound_at.pop(change.id, None)
            elif change.table == tables.TASKS.name:
                self._sound_at.pop((change.new or change.old).service_id, None)
            elif change.table == tables.VOLUME_SETS.name:
                self._note_volume_sets(view, filter(None, (change.old, change.new)))
            elif change.table not in _OF_NO_SERVICE:
                self._sound_at.clear()

    def _note_volume_sets(self, view: View, volume_sets: Iterable[VolumeSet]) -> None:
        for name in {member.service for volume_set in volume_sets for member in volume_set.members}:
            if (service := view.service_named(name)) is not None:
                self._sound_at.pop(service.id, None)

    def list_due(self, view: View, now: int) -> list[str]:
        """Returns the IDs of the services to judge, among them removed ones that have had problems."""
        # The clock may have been set back.
        self._sound_at = {service_id: at for service_id, at in self._sound_at.items() if at <= now < at + SOUND_NS}
        return sorted((view.by_id(Service).keys() - self._sound_at.keys()) | self._of_services.keys())

    def judge(self, view: View, service_id: str, now: int) -> None:
        self._of_services.pop(service_id, None)
        service = view.get(Service, service_id)
        if service is None:
            return
        if problems := list(check_service(view, service, now)):
            self._of_services[service_id] = problems
        elif is_sound(view, service, now):
            self._sound_at[service_id] = now

    def list_of_services(self) -> list[Problem]:
        return [problem for problems in self._of_services.values() for problem in problems]

    def list_of_swarm(self, view: View) -> list[Problem]:
        """As `find_stored_problems`."""
        if self._stored is None:
            self._stored = find_stored_problems(view)
        return self._stored
