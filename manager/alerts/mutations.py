"""The leader's operations on receivers, settings and silences."""

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from msgspec.structs import replace

from api.errors import Conflict, NotFound
from api.types.alerts import AlertReceiver, AlertSettings
from manager import operations as ops
from manager.alerts import validate
from manager.problems.alertproblems import settings_of
from manager.store.store import Batch, Store
from manager.store.transitions import Component
from manager.store.view import View

RECEIVERS_MAX: Final = 10
SILENCES_MAX: Final = 100


def handlers(store: Store) -> ops.Handlers:
    async def run(change: Callable[[Any, Batch], None], operation: ops.Operation) -> None:
        await store.update(Component.CONTROL_API, partial(change, operation))

    return {
        ops.AddAlertReceiver: partial(run, _add_receiver),
        ops.RemoveAlertReceiver: partial(run, _remove_receiver),
        ops.UpdateAlertSettings: partial(run, _update_settings),
        ops.AddSilence: partial(run, _add_silence),
        ops.RemoveSilence: partial(run, _remove_silence),
    }


def find_receiver(view: View, name: str) -> AlertReceiver:
    if (receiver := view.get(AlertReceiver, name)) is None:
        raise NotFound("no receiver has this name: shoal alerts lists them")
    return receiver


def _add_receiver(operation: ops.AddAlertReceiver, batch: Batch) -> None:
    present = batch.view.get(AlertReceiver, operation.name)
    if present is None:
        if len(batch.view.all(AlertReceiver)) >= RECEIVERS_MAX:
            raise Conflict(f"a swarm can have at most {RECEIVERS_MAX} receivers")
        batch.put(AlertReceiver(id=operation.name, destination=operation.destination))
    elif operation.replace:
        batch.put(replace(present, destination=operation.destination, mailbox=replace(present.mailbox, error="")))
    elif present.destination != operation.destination:
        raise Conflict(f"receiver {operation.name} already exists: --replace changes it")


def _remove_receiver(operation: ops.RemoveAlertReceiver, batch: Batch) -> None:
    batch.delete(find_receiver(batch.view, operation.name))
    _store_settings(batch, settings_of(batch.view))


def _update_settings(operation: ops.UpdateAlertSettings, batch: Batch) -> None:
    _store_settings(batch, validate.apply_settings_change(settings_of(batch.view), operation.change))


def _add_silence(operation: ops.AddSilence, batch: Batch) -> None:
    settings, new = settings_of(batch.view), validate.silence(batch.view, operation.silence, batch.now)
    others = [silence for silence in settings.silences if silence.target != new.target and silence.until > batch.now]
    if len(others) >= SILENCES_MAX:
        raise Conflict(f"a swarm can have at most {SILENCES_MAX} silences")
    _store_settings(batch, replace(settings, silences=[*others, new]))


def _remove_silence(operation: ops.RemoveSilence, batch: Batch) -> None:
    settings = settings_of(batch.view)
    others = [silence for silence in settings.silences if silence.target != operation.target]
    if others == settings.silences:
        raise NotFound("no silence has this target: shoal alerts lists them")
    _store_settings(batch, replace(settings, silences=others))


def _store_settings(batch: Batch, settings: AlertSettings) -> None:
    """Default settings leave no record."""
    settings = replace(settings, silences=[silence for silence in settings.silences if silence.until > batch.now])
    if settings != AlertSettings(meta=settings.meta):
        batch.put(settings)
    elif settings.meta.version:
        batch.delete(settings)
