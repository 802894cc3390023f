"""What `shoal env set` and `shoal rollback` need from the swarm to put values into specs."""

import json
from collections.abc import Sequence
from functools import partial

from api.client.client import Client
from api.types import lenient
from api.types.secret import DependencySpec
from api.types.stacks import RevisionView, StackHistory
from api.types.swarm import ServiceSpec
from api.types.system import SystemInfo
from api.types.values import Value
from cli.swarm.common.retry import call_with_retries
from cli.swarm.deploy.masking import select_private
from cli.swarm.deploy.model import File
from cli.swarm.deploy.notes import Loss
from cli.swarm.deploy.plan.revert import is_migration
from cli.swarm.deploy.swarm import list_versions
from cli.swarm.deploy.translate.versions import versioning_of
from cli.swarm.deploy.values import requests, returns
from cli.swarm.deploy.values.patch import Patch, Versions, find_password_files
from cli.swarm.deploy.values.stored import Stored, describe_key


def fetch_versions(client: Client, info: SystemInfo, stack: str) -> Versions:
    specs, ids = {}, {}
    read_versions = partial(list_versions, client, stack)
    read_versioning = partial(versioning_of, client, info, stack)
    with client.read_ahead([read_versions, read_versioning]):
        for kind, views in call_with_retries(read_versions).items():
            for view in views:
                spec = lenient.decode(json.dumps(view.spec).encode(), DependencySpec)
                specs[kind, spec.name], ids[kind, spec.name] = spec, view.id
        return Versions(stack=stack, versioning=read_versioning(), specs=specs, ids=ids)


class ValuesOfRollback:
    """The specs of an earlier revision, with the values that the stack has afterwards."""

    def __init__(
        self,
        client: Client,
        info: SystemInfo,
        stack: str,
        history: StackHistory,
        target: RevisionView,
        specs: Sequence[ServiceSpec],
    ) -> None:
        stored = requests.read(client, stack, revision=target.number)
        undone = returns.find_undone_changes(history.revisions, target.number)
        self.returned: list[Value] = returns.find_earlier_values(stored, undone, find_password_files(specs, stored))
        """To be stored again."""
        self.notes = [f"{describe_key(value.key)}: is rolled back to its earlier value" for value in self.returned]
        stored = stored.with_values(self.returned)
        self.private_values = select_private((value.name, value.data) for value in stored.view.values)
        # No job runs again, so a job keeps its spec.
        others = [spec for spec in specs if not is_migration(spec)]
        patch = Patch(others, stored.latest, stored, fetch_versions(client, info, stack), history.present)
        self.specs = [*patch.specs, *filter(is_migration, specs)]
        self.new_files: list[File] = patch.new_files
        changed = {spec.name for spec in patch.specs if spec not in others}
        kept = [
            key for key, users in patch.users.items() if users & changed and stored.was_stored_since(key, target.time)
        ]
        kept = [key for key in kept if stored.latest[key].revision != target.number]
        kept = sorted(set(kept) - patch.unapplied.keys() - {value.key for value in self.returned})
        if names := [describe_key(key) for key in kept if len(stored.versions_of(key)) > 1]:
            self.notes.append(
                f"these values stay as they are now, and not as in revision {target.number}: {', '.join(names)}. "
                "shoal env get NAME --previous prints an earlier one"
            )
        self.notes += _describe_unapplied(patch, stored, target)
        self.notes += _describe_dropped(stored, requests.read(client, stack))


def _describe_dropped(earlier: Stored, present: Stored) -> list[str]:
    """Nobody changes the keys in a file that another one has replaced, so they may have been revoked."""
    notes: list[str] = []
    for service in sorted(earlier.uses.keys() & present.uses.keys()):
        for file in sorted(earlier.uses[service].read_files - present.uses[service].read_files):
            state = "which is no longer stored" if present.content_of(file) is None else "whose values may be outdated"
            notes.append(Loss(f"{service}: returns to {file}, {state}"))
        # Before its import, a tracked file was read from the checkout, which leaves no use.
        for file in sorted(
            filter(present.overrides, present.uses[service].read_files - earlier.uses[service].read_files)
        ):
            notes.append(Loss(f"{service}: does not get the stored {file}, but what that revision had in its place"))
    return notes


def _describe_unapplied(patch: Patch, stored: Stored, target: RevisionView) -> list[str]:
    notes = [
        f"{service}: gets the values of revision {target.number}, because it is not known where it has stored ones"
        for service in patch.unknown
    ]
    for key, services in sorted(patch.unapplied.items()):
        if stored.was_stored_since(key, target.time) or not target.origin.has_stored_values:
            outlook = "The next deployment applies it"
            if stored.is_foreign(certificate := stored.latest[key].certificate):
                outlook = f"The certificate {certificate} has stored it, so a deployment may need it confirmed"
            # The earlier value of one that has been changed may have been revoked.
            kind = Loss if stored.was_stored_since(key, target.time) and len(stored.versions_of(key)) > 1 else str
            notes += [
                kind(
                    f"{service}: gets the {describe_key(key)} of revision {target.number}, because the stored value "
                    f"cannot be put into that revision. {outlook}"
                )
                for service in sorted(services)
            ]
    return notes
