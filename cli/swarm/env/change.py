"""`shoal env set` and `unset`: store values, and put them into the services that use them. No project is needed."""

import argparse
import getpass
import os
import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from functools import partial

from msgspec.structs import replace

from api.client.client import Client
from api.errors import InvalidArgument
from api.rules.stacks.values import FILE_BYTES_MAX, check_value
from api.rules.wording.commits import describe_mixture
from api.types.stacks import Origin, RevisionBody, StackHistory
from api.types.swarm import ServiceSpec
from api.types.swarm_views import ServiceView
from api.types.system import SystemInfo
from api.types.values import Field, Value, ValuesBody
from cli import output
from cli.swarm.common.connection import service_path
from cli.swarm.common.retry import call_with_retries
from cli.swarm.deploy import origin
from cli.swarm.deploy.apply.interruptions import find_interrupted
from cli.swarm.deploy.deployment import Deployment
from cli.swarm.deploy.flags import manager_info, read_options
from cli.swarm.deploy.lock import Lock, history_of, hold_lock
from cli.swarm.deploy.masking import select_private
from cli.swarm.deploy.options import Options
from cli.swarm.deploy.plan.plan import Plan
from cli.swarm.deploy.plan.revert import has_same_tasks, is_migration
from cli.swarm.deploy.plan.specstack import build_stack
from cli.swarm.deploy.progress import is_stuck
from cli.swarm.deploy.selection import select_services
from cli.swarm.deploy.swarm import services_of
from cli.swarm.deploy.values import requests
from cli.swarm.deploy.values.fields import read_fields
from cli.swarm.deploy.values.patch import Patch, Versions
from cli.swarm.deploy.values.restore import find_passwords, list_keys, restore_values
from cli.swarm.deploy.values.rollout import fetch_versions
from cli.swarm.deploy.values.stored import Key, Stored, describe_key
from cli.swarm.env import names, unfinished
from cli.swarm.env.jobs import find_awaited_jobs, with_waits_for_jobs
from cli.swarm.env.reading import stack_of


def set_values(client: Client, args: argparse.Namespace) -> str:
    stack = stack_of(client, args)
    read_info, read_names = partial(manager_info, client, args), partial(requests.read_names, client, stack)
    with client.read_ahead([read_info, read_names]):
        info, listed = read_info(), read_names()
    # A question at the terminal must not hold the lock.
    given = _read_arguments(args.names, listed)
    with _hold_lock(client, info, stack, args) as lock:
        stored = requests.read(client, stack)
        wanted = {key: data for text, data in given for key in names.choose_keys(stored, text)}
        return _Change(client, stack, lock, stored, wanted, args).carry_out(info)


def unset_values(client: Client, args: argparse.Namespace) -> str:
    stack, info = stack_of(client, args), manager_info(client, args)
    with _hold_lock(client, info, stack, args) as lock:
        stored = requests.read(client, stack)
        files = [text.removeprefix("./") for text in args.names if stored.is_env_file(text.removeprefix("./"))]
        for file in files:
            names.require_unused(stored, file)
        others = [text for text in args.names if text.removeprefix("./") not in files]
        # One that is unset already counts, so that the command can complete an interrupted run.
        keys = [key for text in others for key in names.require_keys(stored, text, with_unset=True)]
        lines = [_Change(client, stack, lock, stored, dict.fromkeys(keys), args).carry_out(info)] if keys else []
        if files and args.dry_run:
            lines.append(f"dry run: this would remove {', '.join(files)}")
        elif files:
            values = [Value(file=file, name=name) for file in files for name in stored.variables_of(file)]
            requests.write(client, stack, lock, ValuesBody(values=values, removed_files=files))
            lines.append(f"removed {', '.join(files)}. The earlier values stay until shoal history --clear {stack}")
        return "\n".join(lines)


def _hold_lock(client: Client, info: SystemInfo, stack: str, args: argparse.Namespace) -> AbstractContextManager[Lock]:
    """With the reads that precede the plan of a change."""
    reads: list[Callable[[], object]] = [
        partial(requests.read, client, stack),
        partial(history_of, client, stack),
        partial(fetch_versions, client, info, stack),
        partial(services_of, client, stack),
    ]
    return hold_lock(client, stack, timeout_s=args.timeout, dry_run=args.dry_run, reads=reads)


def _read_arguments(words: Sequence[str], listed: Stored) -> list[tuple[str, bytes]]:
    """Returns each name with its value. Raises InvalidArgument for a bad name, before it asks for anything."""
    pairs = [word.partition("=") for word in words]
    is_file = {name: not names.choose_keys(listed, name)[0][1] for name, _, _ in pairs}
    if sum(not has_value for _, has_value, _ in pairs) > 1 and not sys.stdin.isatty():
        raise InvalidArgument("only one value can come from the input: write the others as NAME=VALUE")
    return [
        (name, os.fsencode(value) if has_value else _read_input(name, is_file=is_file[name]))
        for name, has_value, value in pairs
    ]


def _read_input(name: str, *, is_file: bool) -> bytes:
    if sys.stdin.isatty():
        try:
            data = os.fsencode(getpass.getpass(f"{output.make_printable(name)}: "))
        except EOFError:
            data = b""
    else:
        data = sys.stdin.buffer.read(FILE_BYTES_MAX + 2)
        # As with $(…): the line break that ends a program's output is no part of a variable.
        data = data if is_file else data.removesuffix(b"\n")
    if not data:  # as when the command before a pipe has failed
        raise InvalidArgument(
            f"nothing was changed: the input has no value for {name}. For an empty one, write {name}="
        )
    return data


class _Change:
    def __init__(
        self,
        client: Client,
        stack: str,
        lock: Lock,
        stored: Stored,
        wanted: Mapping[Key, bytes | None],
        args: argparse.Namespace,
    ) -> None:
        self._client = client
        self._stack = stack
        self._lock = lock
        self._before = stored
        self._args = args
        self._values = [Value(file=file, name=name, data=data) for (file, name), data in wanted.items()]
        self._keys = list(wanted)

    def carry_out(self, info: SystemInfo) -> str:
        """Returns the last line for the user."""
        for value in self._values:
            check_value(value)
        read_history = partial(history_of, self._client, self._stack)
        read_versions = partial(fetch_versions, self._client, info, self._stack)
        with self._client.read_ahead([read_history, read_versions]):
            history, versions = read_history(), read_versions()
        patch = Patch(history.present, self._keys, self._before.with_values(self._values), versions, history.present)
        revision = self._describe_revision(history)
        origin.print_heading(self._client.target.name, self._stack, origin.describe(revision.origin, revision.commit))
        output.warn(*names.find_copies(self._before, self._keys))
        if patch.unknown:
            output.warn(f"not changed, because the imported project lacks them: {', '.join(patch.unknown)}")
        if missing := unfinished.list_missing_services(history):
            stored = self._store_only(f"the deployment of {self._stack} has not created {', '.join(missing)}")
            return stored if self._args.dry_run else f"{stored}. Run shoal deploy in the project's directory"
        if patch.unapplied:
            # Values that are set together may only work together, so none of them is applied.
            services = sorted(set().union(*patch.unapplied.values()))
            return self._store_only(
                f"{list_keys(patch.unapplied)} can reach {', '.join(services)} only from the project"
            )
        used = set(map(describe_key, patch.users))
        unused = [key for key in self._keys if describe_key(key) not in used]
        if patch.users:
            result = self._roll_out(self._with_returned_values(patch, history, versions), history, revision)
            output.warn(describe_mixture(self._stack, history.commits))
        else:
            result = self._store_only(_describe_unused(self._keys, history.present))
        # These come last, because the rollout's lines would hide that a value has reached no service.
        if patch.users and unused:
            output.warn(f"only stored for the next deployment, because {_describe_unused(unused, history.present)}")
        for value in self._values:
            if value.name and value.data is not None:
                output.warn(names.describe_place(self._before, value.key, self._keys, is_used=value.key not in unused))
        return result

    def _with_returned_values(self, patch: Patch, history: StackHistory, versions: Versions) -> Patch:
        """A rollback runs no job, so a job still has the values that it has undone. Its next run must not use them."""
        undoing = {
            revision.number for revision in history.revisions if revision.rollback_to or not revision.result.is_good
        }
        keys = [key for key, value in self._before.latest.items() if value.revision in undoing]
        jobs = [spec for spec in patch.specs if is_migration(spec) and spec not in history.present]
        returned = Patch(jobs, keys, self._before.with_values(self._values), versions, history.present)
        specs = {spec.name: spec for spec in returned.specs}
        patch.specs = [specs.get(spec.name, spec) for spec in patch.specs]
        patch.new_files += returned.new_files
        return patch

    def _describe_revision(self, history: StackHistory) -> RevisionBody:
        """The code stays as it is. The managers record each service that runs another commit than this one."""
        live = origin.find_live(history)
        source = replace(
            Origin() if live is None else live.origin,
            env_files=[],
            images_from="",
            has_stored_values=True,
            changed_values=list(dict.fromkeys(map(describe_key, self._keys))),
        )
        return RevisionBody(commit="" if live is None else live.commit, origin=source)

    def _store_only(self, reason: str) -> str:
        if self._args.dry_run:
            return f"dry run: this would be stored for the next deployment, because {reason}"
        self._write(self._values)
        return f"stored for the next deployment, because {reason}. No service was changed"

    def _write(self, values: Sequence[Value]) -> None:
        requests.write(self._client, self._stack, self._lock, ValuesBody(values=list(values)))

    def _roll_out(self, patch: Patch, history: StackHistory, revision: RevisionBody) -> str:
        current = services_of(self._client, self._stack)
        specs = with_waits_for_jobs(self._stack, patch.specs, history)
        changed = [spec for spec in specs if spec not in history.present]
        _refuse_waiting_canary(changed, history)
        # A command that was interrupted has left the rollout of these services without a verdict.
        users = set().union(*patch.users.values())
        updating = {name for name in users if current[name].update_state == "updating"}
        updating |= users & {name for earlier in find_interrupted(history) for name in earlier.planned}
        updating -= {spec.name for spec in history.promoted}
        whole = replace(build_stack(self._stack, specs, specs, patch.new_files), is_patch=True)
        stack = select_services(whole, {*(spec.name for spec in changed), *updating})
        if not stack.services:
            if not self._args.dry_run:
                self._write(self._values)
            return f"the services of {self._stack} already have these values"
        deployment = Deployment(self._client, self._stack, self._lock, read_options(self._args, Options))
        deployment.planner.declared_in = history.revisions[-1].number if history.revisions else 1
        values = [*self._before.view.values, *self._values]
        deployment.planner.private_values = select_private((value.name, value.data) for value in values)
        deployment.store_values = partial(self._write, self._values)
        earlier = [self._before.latest.get(key, Value(file=key[0], name=key[1])) for key in self._keys]
        passwords = find_passwords(history.present, self._before, earlier)
        earlier = [old for old, new in zip(earlier, self._values, strict=True) if old.data != new.data]
        deployment.restore_values = partial(restore_values, self._client, self._lock, self._stack, earlier, passwords)
        if (earlier_deployment := unfinished.find_partial_deployment(history)) is not None:
            deployment.success = (
                f"the values are applied, but the deployment of revision {earlier_deployment.number} has not "
                "succeeded. To complete it, run shoal deploy"
            )
        plan = deployment.planner.plan(stack, current, [])
        self._refuse_failed_job(plan)
        return deployment.carry_out(plan, revision, history, atomic=True)

    def _refuse_failed_job(self, plan: Plan) -> None:
        """The wait would never end. A job that does not use the values would only fail again."""
        for job, waiting in sorted(find_awaited_jobs(plan).items()):
            view = call_with_retries(partial(self._client.get, service_path(plan.current[job].id), ServiceView))
            if call_with_retries(partial(is_stuck, self._client, view)):
                raise InvalidArgument(
                    f"nothing was changed, because {waiting} would wait for the job {job}, which has failed. First "
                    f"deploy a version in which it succeeds, or run shoal rollback {self._stack}"
                )


def _refuse_waiting_canary(changed: Sequence[ServiceSpec], history: StackHistory) -> None:
    """New tasks would get the canary's version along with the value. A label reaches all tasks as they are."""
    present = {spec.name: spec for spec in history.present}
    waiting = {spec.name for spec in history.promoted}
    for spec in changed:
        if spec.name in waiting and not has_same_tasks(spec, present[spec.name]):
            raise InvalidArgument(
                f"nothing was changed, because the canary of {spec.name} waits. First run shoal promote "
                f"{spec.name}, or docker service rollback {spec.name}"
            )


def _describe_unused(keys: Sequence[Key], present: Sequence[ServiceSpec]) -> str:
    variables = {name for spec in present for field, name in read_fields(spec) if field is Field.ENV}
    if others := [key for key in keys if key[1] in variables]:
        return (
            f"the services have {list_keys(others)} from the Compose file, or from an env file that git tracks "
            "(to override that file, write FILE:NAME)"
        )
    files = ", ".join(sorted({file for file, name in keys if name}))
    return f"no service uses {list_keys(keys)} yet" + (f" (in {files})" if files else "")
