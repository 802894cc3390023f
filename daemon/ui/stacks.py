"""Stacks of the swarm: deploying them from compose files, rolling them back, stopping and removing them.

The commands of `shoal` run as subprocesses, so that the web UI has the same checks as the command line.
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
from api.client.stackcli import FILE, has_compose, run_shoal
from api.errors import Conflict, InvalidArgument, NotFound, ShoalError, Unavailable, Upstream
from api.rules.stacks import confirmedplan, revisiondiff
from api.types.base import Api
from api.types.labels import STACK_LABEL
from api.types.stacks import ONE_OFF_LABEL, StackHistory
from api.types.swarm_views import ServiceView
from base.offload import Pool
from daemon.ui import handchanges, stackfiles
from daemon.ui.advice import adapt_to_pasted_file

COMMANDS_MAX = 8
"""Plans, deployments, rollbacks and removals that run at the same time."""
DEPLOY_FLAGS = (f"--file={FILE}", "--prune", "--no-build", "--no-project-mounts")
"""The web UI builds no images, and the project's directory is a temporary one."""
INSTALL_COMPOSE = "Install it (Debian 13: sudo apt install docker-compose), and reload this page"
SERVICE_ROLLBACK = ". To undo the update of a service now, run docker service rollback SERVICE"


class StackFile(Api):
    """The body of `POST /stacks/{name}/plan` and `/deploy`, and the response to `GET /stacks/{name}`."""

    file: str = ""
    failed: str = ""
    """In the response: the file of a later deployment that has failed."""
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
        """`user`: see `stackcli.run_shoal`."""
        self._user = user
        self._socket = Path(socket)
        self._api = api
        self._threads = Pool("stacks", COMMANDS_MAX)
        self._probes = Pool("compose-probes", 1)
        self._running = 0

    async def read_file(self, name: str) -> StackFile:
        """The compose files of the latest deployments from the web UI; empty if there was none."""
        return StackFile(
            file=await stackfiles.read_file(self._api, name, stackfiles.DEPLOYED),
            failed=await stackfiles.read_file(self._api, name, stackfiles.FAILED),
            refusal=await self._find_refusal(name),
        )

    async def _find_refusal(self, name: str) -> str:
        """Why `shoal deploy` cannot run; empty if it can."""
        if not re.fullmatch("[a-z0-9][a-z0-9_-]*", name):
            return f"Compose allows no capital letters or dots in a stack's name, so {name} cannot be deployed here"
        if await self._probes.run(has_compose, self._socket, self._user):
            return ""
        place = "on the computer that runs shoal open" if self._user is None else "for all users of the daemon's host"
        return f"A deployment needs the docker CLI with Docker Compose 2 or later {place}. {INSTALL_COMPOSE}"

    async def _require_deployable(self, name: str, text: str) -> None:
        stackfiles.check_storable(name, text)
        if refusal := await self._find_refusal(name):
            raise Conflict(refusal)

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

    async def plan(self, name: str, wanted: StackFile, *, starts: bool = False) -> Plan:
        """Raises as `deploy`."""
        await self._require_deployable(name, wanted.file)
        try:
            return await self._dry_run(_deploy_arguments(name, starts=starts), wanted.file)
        except InvalidArgument as error:
            raise InvalidArgument(adapt_to_pasted_file(error.message)) from error

    async def _dry_run(self, words: Sequence[str], text: str = "") -> Plan:
        *shown, digest = await self._run_shoal([*words, "--dry-run"], text, plan="")
        return Plan(lines=shown, digest=digest)

    async def deploy(
        self, name: str, wanted: StackFile, author: str = "", confirmed: str | None = None, *, starts: bool = False
    ) -> list[str]:
        """Services that are no longer in the file are removed. Returns the output.

        Args:
            author: goes into the history.
            confirmed: the digest of the only plan that may be carried out.
            starts: the stack may be stopped. It gets the file first, so that its former version does not run again.

        Raises InvalidArgument for a file that cannot be stored, or with the command's error message; Unavailable if
        too many commands are running, or if this one does not finish; Conflict if `shoal deploy` cannot run.
        """
        await self._require_deployable(name, wanted.file)
        begun = threading.Event()
        try:
            words = _deploy_arguments(name, starts=starts)
            output = await self._run_shoal(words, wanted.file, author, confirmed, on_begun=begun.set)
        except ShoalError:
            # A refused file has changed nothing, so it must not take the place of the live one.
            if begun.is_set():
                with contextlib.suppress(ShoalError):  # the browser keeps a file that is not stored
                    await stackfiles.save_file(self._api, name, stackfiles.FAILED, wanted.file)
            raise
        try:
            await stackfiles.save_file(self._api, name, stackfiles.DEPLOYED, wanted.file)
        except ShoalError as error:
            raise Upstream(
                f"the stack is deployed, but its compose file could not be stored: {error.message}"
            ) from error
        return output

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
        self,
        words: Sequence[str],
        text: str = "",
        author: str = "",
        plan: str | None = None,
        *,
        on_begun: Callable[[], None] = lambda: None,
    ) -> list[str]:
        if plan is not None and not re.fullmatch("[0-9a-f]{0,64}", plan):  # it becomes a variable of the command
            raise InvalidArgument("invalid Confirmed: it must be the Digest of a plan")
        variables = {"LOGNAME": "web UI: " + "".join(filter(str.isprintable, author[:64]))}
        if plan is not None:
            variables[confirmedplan.VARIABLE] = plan
        return await self._run_in_thread(partial(run_shoal, self._socket, words, text, variables, self._user, on_begun))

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


def _deploy_arguments(name: str, *, starts: bool) -> list[str]:
    return ["__start" if starts else "deploy", *DEPLOY_FLAGS, name]


def _digest_of(services: Sequence[str]) -> str:
    return confirmedplan.digest_plan(sorted(services))


def _filter_by_stack(name: str) -> str:
    return "filters=" + quote(msgspec.json.encode({"label": [f"{STACK_LABEL}={name}"]}))
