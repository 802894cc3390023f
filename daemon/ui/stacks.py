"""Stacks of the swarm: deploying them from compose files, rolling them back, stopping and removing them.

The commands of `shoal` run as subprocesses, so that the web UI has the same checks as the command line.
Without Compose, `docker stack deploy` reads a file, but never for a stack of `shoal deploy`.
"""

import asyncio
import contextlib
import re
import threading
from collections.abc import Callable, Sequence
from contextvars import copy_context
from functools import partial
from pathlib import Path
from urllib.parse import quote

import msgspec

from api.client.aio import AsyncClient
from api.client.client import Client
from api.client.stackcli import FILE, has_compose, run_docker_stack, run_shoal
from api.client.stackplan import dry_run, evaluate, format_plan
from api.client.target import Target
from api.errors import Conflict, InvalidArgument, NotFound, ShoalError, Unavailable, Upstream
from api.rules.stacks import confirmedplan, revisiondiff
from api.types.base import Api
from api.types.labels import STACK_LABEL
from api.types.stacks import ONE_OFF_LABEL, StackHistory
from api.types.swarm_views import ServiceView
from api.types.volumelocations import LOCATION_LABEL
from base.offload import Pool
from daemon.ui import handchanges, stackfiles
from daemon.ui.advice import adapt_to_pasted_file

COMMANDS_MAX = 8
"""Plans, deployments, rollbacks and removals that run at the same time."""
DEPLOY = ("deploy", f"--file={FILE}", "--prune", "--no-build", "--no-project-mounts")
"""The web UI builds no images, and the project's directory is a temporary one."""
WITHOUT_COMPOSE = "Docker Compose 2 is not installed for all users of this host"
SERVICE_ROLLBACK = ". To undo the update of a service now, run docker service rollback SERVICE"


class StackFile(Api):
    """The body of `POST /stacks/{name}/plan` and `/deploy`, and the response to `GET /stacks/{name}`."""

    file: str = ""
    failed: str = ""
    """In the response: the file of a later deployment that has failed."""
    fallback: str = ""
    """In the response: why `docker stack deploy` reads the file; empty if `shoal deploy` does."""
    refusal: str = ""
    """In the response: why the web UI cannot deploy this stack."""


class Plan(Api):
    """What a deployment or a rollback would change."""

    lines: list[str]
    digest: str
    """For the request that carries it out."""


class ServicesPlan(Api):
    """What a stop or a removal would do."""

    lines: list[str]
    services: list[str]
    """For the request that carries it out. Nothing happens if the stack has others by then."""


class Stacks:
    """Of the daemon at `socket`."""

    def __init__(self, socket: str, api: AsyncClient, user: int | None = None) -> None:
        """`user`: see `stackcli.run_docker_stack`."""
        self._user = user
        self._socket = Path(socket)
        self._api = api
        self._threads = Pool("stacks", COMMANDS_MAX)
        self._probes = Pool("compose-probes", 1)
        self._running = 0

    async def read_file(self, name: str) -> StackFile:
        """The compose files of the latest deployments from the web UI; empty if there was none."""
        found = StackFile(
            file=await stackfiles.read_file(self._api, name, stackfiles.DEPLOYED),
            failed=await stackfiles.read_file(self._api, name, stackfiles.FAILED),
        )
        try:
            found.fallback = await self._fallback_reason(name)
        except Conflict as error:
            found.refusal = error.message
        return found

    async def _fallback_reason(self, name: str) -> str:
        """Why `shoal deploy` cannot run; empty if it can. Raises Conflict if no other command may take its place."""
        if not re.fullmatch("[a-z0-9][a-z0-9_-]*", name):
            return "Compose allows no capital letters or dots in a name"
        if await self._probes.run(has_compose, self._socket, self._user):
            return ""
        history = await self._fetch_history(name, specs=True)
        # The labels stay when a user clears the history, and the history when a user removes the services.
        if history.revisions or any(LOCATION_LABEL in spec.labels for spec in history.present):
            raise Conflict(
                f"{name} was deployed with shoal deploy, which cannot run here: {WITHOUT_COMPOSE}. Install it "
                "(Debian 13: sudo apt install docker-compose), or run shoal deploy in the project's directory. "
                "docker stack deploy would not keep services with their data"
            )
        return WITHOUT_COMPOSE

    async def _fetch_history(self, name: str, *, specs: bool = False) -> StackHistory:
        return await self._api.call("GET", f"swarm/stacks/{name}/revisions", StackHistory, query=f"specs={int(specs)}")

    async def changes(self, name: str, number: str) -> list[revisiondiff.Change]:
        """What `shoal history NAME NUMBER` prints; for `present`, the changes by hand since. Raises NotFound."""
        history = await self._fetch_history(name, specs=True)
        if number == "present":
            return handchanges.list_hand_changes(history)
        revisions = history.revisions
        revision = next((revision for revision in revisions if str(revision.number) == number), None)
        if revision is None:
            raise NotFound(f"{name} has no revision {number}")
        earlier = revisiondiff.good_before(revisions, revision.number)
        changes = revisiondiff.list_changes(
            earlier[-1].services if earlier else [], revision.services, show_values=False
        )
        not_deployed = revision.failure.not_deployed if revision.failure is not None else []
        return [change for change in changes if change.service not in not_deployed]

    async def list_rejections(self, name: str) -> list[handchanges.Rejection]:
        return handchanges.list_rejections(await self._fetch_history(name, specs=True))

    async def plan(self, name: str, wanted: StackFile) -> Plan:
        """Raises as `deploy`."""
        stackfiles.check_storable(name, wanted.file)
        if fallback := await self._fallback_reason(name):
            changes = await self._run_in_thread(partial(self._plan_deployment, name, wanted.file))
            shown = [_fallback_warning(fallback), *(changes or ["nothing would change"])]
            return Plan(lines=shown, digest=confirmedplan.digest_plan(changes))
        try:
            return await self._dry_run([*DEPLOY, name], wanted.file)
        except InvalidArgument as error:
            raise InvalidArgument(adapt_to_pasted_file(error.message)) from error

    async def _dry_run(self, words: Sequence[str], text: str = "") -> Plan:
        *shown, digest = await self._run_shoal([*words, "--dry-run"], text, plan="")
        return Plan(lines=shown, digest=digest)

    def _plan_deployment(self, name: str, text: str, cancelled: threading.Event) -> list[str]:
        with Client(Target(f"unix://{self._socket}")) as client:
            changes = dry_run(client, ["--prune", "-c", "-", name], text, self._user, cancelled)
            return list(format_plan(changes, evaluate(client, changes)))

    async def deploy(self, name: str, wanted: StackFile, author: str = "", confirmed: str | None = None) -> list[str]:
        """Services that are no longer in the file are removed. Returns the output. `author` goes into the history.
        `confirmed`: the digest of the only plan that may be carried out.

        Raises InvalidArgument for a file that cannot be stored, or with the CLI's error message; Unavailable if too
        many commands are running, or if this one does not finish; Conflict as `_fallback_reason`, or if another
        command changes a service meanwhile.
        """
        stackfiles.check_storable(name, wanted.file)
        if is_fallback := bool(await self._fallback_reason(name)):
            await self._require_plan(name, wanted.file, confirmed)
        output = []
        try:
            if is_fallback:
                await self._run_in_thread(partial(self._deploy_with_docker, name, wanted.file))
            else:
                output = await self._run_shoal([*DEPLOY, name], wanted.file, author, confirmed)
        except ShoalError:
            with contextlib.suppress(ShoalError):  # the browser keeps a file that is not stored
                await self._save_failed_file(name, wanted.file)
            raise
        try:
            await stackfiles.save_file(self._api, name, stackfiles.DEPLOYED, wanted.file)
        except ShoalError as error:
            raise Upstream(
                f"the stack is deployed, but its compose file could not be stored: {error.message}"
            ) from error
        return output

    def _deploy_with_docker(self, name: str, text: str, cancelled: threading.Event) -> None:
        """Raises Conflict. It is not repeated: that could run a job twice, or overwrite another user's change."""
        try:
            run_docker_stack(self._socket, ["deploy", "--prune", "-c", "-", name], text, self._user, cancelled)
        except InvalidArgument as error:
            if "update out of sequence" not in error.message:
                raise
            raise Conflict(
                f"a service of {name} was changed during the deployment, which may have updated only some services. "
                f"Deploy again to see what remains\n{error.message}"
            ) from error

    async def _require_plan(self, name: str, text: str, confirmed: str | None) -> None:
        """docker stack deploy takes no lock, so this is the latest possible check. Raises Conflict."""
        if confirmed is not None:
            plan = await self._run_in_thread(partial(self._plan_deployment, name, text))
            confirmedplan.require(confirmed, plan, name)

    async def _save_failed_file(self, name: str, text: str) -> None:
        """Not for a stack that has never come to exist: no page would lead to its config."""
        history = await self._fetch_history(name, specs=True)
        if history.revisions or history.present:
            await stackfiles.save_file(self._api, name, stackfiles.FAILED, text)

    async def plan_rollback(self, name: str, revision: int) -> Plan:
        """`revision`: 0 undoes the last change, also one by hand. Raises as `roll_back`."""
        await self._refuse_during_deployment(name, "rolled back", SERVICE_ROLLBACK)
        return await self._dry_run(await self._rollback_arguments(name, revision))

    async def roll_back(self, name: str, revision: int, confirmed: str, author: str) -> list[str]:
        """Returns the output. Raises InvalidArgument with the command's error message; Conflict during a deployment."""
        await self._refuse_during_deployment(name, "rolled back", SERVICE_ROLLBACK)
        return await self._run_shoal(await self._rollback_arguments(name, revision), author=author, plan=confirmed)

    async def _rollback_arguments(self, name: str, revision: int) -> list[str]:
        revision = revision or handchanges.choose_target(await self._fetch_history(name, specs=True))
        return ["rollback", name, *([str(revision)] if revision else [])]

    async def _refuse_during_deployment(self, name: str, undone: str, advice: str = "") -> None:
        """The command would wait for the lock, and its user would not see why."""
        if lock := (await self._fetch_history(name)).lock:
            raise Conflict(f"nothing was {undone}: {lock.holder} is deploying {name}. Try again afterwards{advice}")

    async def plan_stop(self, name: str) -> ServicesPlan:
        """Raises as `roll_back`."""
        await self._refuse_during_deployment(name, "stopped")
        services = [each for each in await self._list_services(name) if not each.stopped_at]
        own = [each for each in services if ONE_OFF_LABEL not in each.spec["Labels"]]
        return await self._plan_for_services(["stop", name], own)

    async def stop(self, name: str, author: str, services: Sequence[str]) -> list[str]:
        """Returns the output. Raises as `roll_back`."""
        await self._refuse_during_deployment(name, "stopped")
        return await self._run_shoal(["stop", name, "--yes"], author=author, plan=_digest_of(services))

    async def start(self, name: str, author: str) -> list[str]:
        """Returns the output. Raises as `roll_back`."""
        await self._refuse_during_deployment(name, "started")
        return await self._run_shoal(["start", name], author=author)

    async def plan_removal(self, name: str) -> ServicesPlan:
        """Raises as `roll_back`."""
        await self._refuse_during_deployment(name, "removed")
        return await self._plan_for_services(["rm", name], await self._list_services(name))

    async def _list_services(self, name: str) -> list[ServiceView]:
        return await self._api.call("GET", "services", list[ServiceView], query=_filter_by_stack(name))

    async def _plan_for_services(self, words: Sequence[str], services: Sequence[ServiceView]) -> ServicesPlan:
        """For the commands whose confirmed plan is the names of their services. The dry run checks them too."""
        names = [service.spec["Name"] for service in services]
        return ServicesPlan(lines=await self._run_shoal([*words, "--dry-run"], plan=_digest_of(names)), services=names)

    async def remove(self, name: str, author: str, services: Sequence[str] | None = None) -> None:
        """Its volumes stay. An absent stack is no error. Raises as `roll_back`."""
        confirmed = None if services is None else _digest_of(services)
        await self._refuse_during_deployment(name, "removed")
        try:
            # The time limit is for a deployment that has begun just now.
            await self._run_shoal(["rm", name, "--timeout=1", "--yes"], author=author, plan=confirmed)
        except InvalidArgument:
            for kind in ("services", "secrets", "configs", "networks"):
                if await self._api.call("GET", kind, list[object], query=_filter_by_stack(name)):
                    raise

    async def _run_shoal(
        self, words: Sequence[str], text: str = "", author: str = "", plan: str | None = None
    ) -> list[str]:
        if plan is not None and not re.fullmatch("[0-9a-f]{0,64}", plan):  # it becomes a variable of the command
            raise InvalidArgument("invalid Confirmed: it must be the Digest of a plan")
        author = "web UI: " + "".join(filter(str.isprintable, author[:64]))
        return await self._run_in_thread(partial(run_shoal, self._socket, words, text, author, plan, self._user))

    async def close(self) -> None:
        """Wait until the commands of cancelled calls have exited."""
        await asyncio.to_thread(self._threads.close)  # not on the event loop: a command may be waiting for the API
        await asyncio.to_thread(self._probes.close)

    async def _run_in_thread[T](self, command: Callable[[threading.Event], T]) -> T:
        """Run a command in a thread of this class: a compose file can make the CLI block, for example on a pipe.

        Cancellation kills the CLI.
        """
        if self._running >= COMMANDS_MAX:
            raise Unavailable(f"{COMMANDS_MAX} stack commands are running already: try again later")
        cancelled, context = threading.Event(), copy_context()  # the context has the UI's user
        self._running += 1
        try:
            return await self._threads.run(lambda: context.run(command, cancelled))
        finally:
            self._running -= 1
            cancelled.set()


def _digest_of(services: Sequence[str]) -> str:
    return confirmedplan.digest_plan(sorted(services))


def _filter_by_stack(name: str) -> str:
    return "filters=" + quote(msgspec.json.encode({"label": [f"{STACK_LABEL}={name}"]}))


def _fallback_warning(fallback: str) -> str:
    return f"warning: docker stack deploy reads this file, and does not keep services with their data: {fallback}"
