"""Stores the earlier values again after `shoal env set` has failed."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final

from api.client.client import Client
from api.errors import ShoalError
from api.rules.rollout.reasons import Line
from api.types.stacks import RevisionView, StackHistory
from api.types.swarm import ServiceSpec
from api.types.values import Value, ValuesBody
from cli.swarm.deploy.apply.interruptions import find_undone_values
from cli.swarm.deploy.lock import Lock, history_of
from cli.swarm.deploy.plan.revert import is_migration
from cli.swarm.deploy.values import requests, returns
from cli.swarm.deploy.values.patch import find_password_files
from cli.swarm.deploy.values.stored import Key, Stored, describe_key

_STORED_AGAIN: Final = "is stored again. shoal env get NAME --previous prints the new one"


def restore_values(
    client: Client,
    lock: Lock,
    stack: str,
    earlier: Sequence[Value],
    passwords: Mapping[Key, Collection[str]],
    submitted: Mapping[str, ServiceSpec],
) -> list[Line]:
    """Returns a report. The new values become the previous ones, because a job may have used them.

    `passwords`: the htpasswd files among the values, each with the services that use it.
    """
    # A route keeps the passwords that it has got. A file that has reached none goes back like any other value.
    kept = {key for key, users in passwords.items() if not submitted.keys().isdisjoint(users)}
    returning = [value for value in earlier if value.key not in kept]
    report = [f"{list_keys(kept)} keeps its new content, so that no revoked password becomes valid"] if kept else []
    for key, users in sorted(passwords.items()):
        if unchanged := ", ".join(sorted(set(users) - submitted.keys())):
            report.append(f"the earlier passwords still work for {unchanged}: set {describe_key(key)} again")
    if jobs := sorted(name for name, spec in submitted.items() if is_migration(spec)):
        report.append(f"these jobs have already run with the new values: {', '.join(jobs)}")
    names = list_keys(value.key for value in returning)
    try:
        requests.write(client, stack, lock, ValuesBody(values=returning))
    except ShoalError as error:
        return [*map(Line, report), Line(f"the new {names} is still stored: ", error.message)]
    if returning:
        report.append(f"the earlier {names} {_STORED_AGAIN}")
    return list(map(Line, report))


def restore_stored_by(
    client: Client, lock: Lock, stack: str, revision: RevisionView, submitted: Mapping[str, ServiceSpec]
) -> list[Line]:
    """As `restore_values`, for the values that another client has stored with this revision."""
    stored = requests.read(client, stack)
    earlier = returns.find_earlier_values(stored, {revision.number}, ())
    return restore_values(client, lock, stack, earlier, find_passwords(revision.services, stored, earlier), submitted)


def restore_interrupted(client: Client, lock: Lock, stack: str, before: StackHistory) -> list[Line]:
    """After a restoration that has also undone an interrupted `shoal env set`. Otherwise each later deployment would
    apply that value again. Returns a report."""
    try:
        history = history_of(client, stack)
        if not history.has_values or not (undone := find_undone_values(history, before.before_interruption)):
            return []
        stored = requests.read(client, stack)
        passwords = find_password_files(history.present, stored)
        earlier = returns.find_earlier_values(
            stored, {lock.revision, *(revision.number for revision in undone)}, passwords
        )
        if not earlier:
            return []
        requests.write(client, stack, lock, ValuesBody(values=earlier))
    except ShoalError as error:
        return [Line("cannot check the stored values: ", error.message)]
    planned = {name for revision in undone for name in revision.planned}
    jobs = ", ".join(sorted(spec.name for spec in history.present if spec.name in planned and is_migration(spec)))
    report = [f"these jobs may have run with the new values: {jobs}"] if jobs else []
    return [*map(Line, report), Line(f"the earlier {list_keys(value.key for value in earlier)} {_STORED_AGAIN}")]


def find_passwords(specs: Sequence[ServiceSpec], stored: Stored, values: Iterable[Value]) -> dict[Key, set[str]]:
    keys = {value.key for value in values}
    return {key: users for key, users in find_password_files(specs, stored).items() if key in keys}


def list_keys(keys: Iterable[Key]) -> str:
    return ", ".join(sorted(set(map(describe_key, keys))))
