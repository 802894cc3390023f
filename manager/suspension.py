"""A service after `shoal stop` and `shoal start`. Pure.

The stop is state beside the spec, so no update, rollback or deployment undoes it. The orchestrator ends the tasks
(`orchestrator/stop.py`), and creates new ones in the same slots after the start.
"""

from msgspec.structs import replace

from api.types.objects import Service


def stop_service(service: Service, now: int) -> Service:
    return service if service.stopped_at else replace(service, stopped_at=now)


def start_service(service: Service, now: int) -> Service:
    """The scheduled times during the stop were skipped on purpose, so none is made up."""
    if not service.stopped_at:
        return service
    schedule = service.schedule
    if schedule is not None:
        schedule = replace(schedule, handled_until=max(now, schedule.handled_until), queued=0)
    return replace(service, stopped_at=0, resumed_at=now, returns_since=now, schedule=schedule)
