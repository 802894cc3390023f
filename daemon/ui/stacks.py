"""Stacks of the swarm: deploying them from compose files, rolling them back and removing them.

The managers keep no compose file, so the web UI keeps the file of each stack in a config of the swarm. The config
belongs to the stack, and is removed with it.

The commands of `shoal` run as subprocesses, so that the web UI has the same checks as the command line.
Without Compose, `docker stack deploy` reads a file, but never for a stack of `shoal deploy`.
"""

from __future__ import annotations

import asyncio
import base64
import hashlib
import re
import threading
from collections.abc import Callable, Sequence
from contextvars import copy_context
from functools import partial
from pathlib import Path
from typing import TypeVar
from urllib.parse import quote

import msgspec

from api.client.aio import AsyncClient
from api.client.client import Client
from api.client.stackcli import FILE, has_compose, run_docker_stack, run_shoal
from api.client.stackplan import dry_run, evaluate, format_plan
from api.client.target import Target
from api.errors import Conflict, InvalidArgument, NotFound, ShoalError, Unavailable, Upstream
from api.rules import confirmedplan, revisiondiff
from api.types.base import Api
from api.types.labels import STACK_LABEL
from api.types.secret import DATA_BYTES
from api.types.stacks import StackHistory
from api.types.swarm_views import SpecView
from api.types.volumelocations import LOCATION_LABEL
from base.offload import Pool
from manager.controlapi.secrets import NAME_LENGTH_MAX

SOURCE = "shoal.stack.file"
"""Label of the config with a stack's compose file."""
COMMANDS_MAX = 8
"""Plans, deployments, rollbacks and removals that run at the same time."""
DEPLOY = ("deploy", f"--file={FILE}", "--prune", "--no-build", "--no-project-mounts")
"""The web UI builds no images, and the project's directory is a temporary one."""
WITHOUT_COMPOSE = "Docker Compose 2 is not installed for all users of this host"
SERVICE_ROLLBACK = ". To undo the update of a service now, open that service and use its Roll back button"

T = TypeVar("T")


class StackFile(Api):
    """The body of `POST /stacks/{name}/plan` and `/deploy`, and the response to `GET /stacks/{name}`."""

    file: str = ""
    fallback: str = ""
    """In the response: why `docker stack deploy` reads the file; empty if `shoal deploy` does."""
    refusal: str = ""
    """In the response: why the web UI cannot deploy this stack."""


class Plan(Api):
    """What a deployment or a rollback would change."""

    lines: list[str]
    digest: str
    """For the request that carries it out."""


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
        """The compose file of the latest deployment from the web UI; empty if there was none."""
        configs = await self._source_configs(name)
        latest = max(configs, key=lambda config: config.created_at, default=None)
        text = base64.b64decode(latest.spec["Data"]).decode() if latest is not None else ""
        try:
            return StackFile(file=text, fallback=await self._fallback_reason(name))
        except Conflict as error:
            return StackFile(file=text, refusal=error.message)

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
                "(Debian 13: apt install docker-compose), or run shoal deploy in the project's directory. "
                "docker stack deploy would not keep services with their data"
            )
        return WITHOUT_COMPOSE

    async def _fetch_history(self, name: str, *, specs: bool = False) -> StackHistory:
        return await self._api.call("GET", f"swarm/stacks/{name}/revisions", StackHistory, query=f"specs={int(specs)}")

    async def changes(self, name: str, number: str) -> list[revisiondiff.Change]:
        """What `shoal history NAME NUMBER` prints. Raises NotFound."""
        revisions = (await self._fetch_history(name, specs=True)).revisions
        revision = next((revision for revision in revisions if str(revision.number) == number), None)
        if revision is None:
            raise NotFound(f"{name} has no revision {number}")
        earlier = revisiondiff.good_before(revisions, revision.number)
        changes = revisiondiff.list_changes(
            earlier[-1].services if earlier else [], revision.services, show_values=False
        )
        not_deployed = revision.failure.not_deployed if revision.failure is not None else []
        return [change for change in changes if change.service not in not_deployed]

    async def plan(self, name: str, wanted: StackFile) -> Plan:
        """Raises as `deploy`."""
        _check_storable(name, wanted.file)
        if fallback := await self._fallback_reason(name):
            changes = await self._run_in_thread(partial(self._plan_deployment, name, wanted.file))
            shown = [_fallback_warning(fallback), *(changes or ["nothing would change"])]
            return Plan(lines=shown, digest=confirmedplan.digest_plan(changes))
        return await self._dry_run([*DEPLOY, name], wanted.file)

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
        many commands are running, or if this one does not finish; Conflict as `_fallback_reason`.
        """
        _check_storable(name, wanted.file)
        output = []
        if await self._fallback_reason(name):
            if confirmed is not None:  # docker stack deploy takes no lock, so this is the latest possible check
                confirmedplan.require(
                    confirmed, await self._run_in_thread(partial(self._plan_deployment, name, wanted.file)), name
                )
            await self._run_in_thread(
                partial(run_docker_stack, self._socket, ["deploy", "--prune", "-c", "-", name], wanted.file, self._user)
            )
        else:
            output = await self._run_shoal([*DEPLOY, name], wanted.file, author, confirmed)
        try:
            await self._save_file(name, wanted.file)
        except ShoalError as error:
            raise Upstream(
                f"the stack is deployed, but its compose file could not be stored: {error.message}"
            ) from error
        return output

    async def plan_rollback(self, name: str, revision: int) -> Plan:
        """`revision`: 0 lets the command choose. Raises as `roll_back`."""
        await self._refuse_during_deployment(name, "rolled back", SERVICE_ROLLBACK)
        return await self._dry_run(_rollback_arguments(name, revision))

    async def roll_back(self, name: str, revision: int, confirmed: str, author: str) -> list[str]:
        """Returns the output. Raises InvalidArgument with the command's error message; Conflict during a deployment."""
        await self._refuse_during_deployment(name, "rolled back", SERVICE_ROLLBACK)
        return await self._run_shoal(_rollback_arguments(name, revision), author=author, plan=confirmed)

    async def _refuse_during_deployment(self, name: str, undone: str, advice: str = "") -> None:
        """The command would wait for the lock, and its user would not see why."""
        if lock := (await self._fetch_history(name)).lock:
            raise Conflict(f"nothing was {undone}: {lock.holder} is deploying {name}. Try again afterwards{advice}")

    async def remove(self, name: str, author: str, services: Sequence[str] | None = None) -> None:
        """Its volumes stay. An absent stack is no error. `services`: those that the user has seen; nothing is removed
        if the stack has others by now. Raises as `roll_back`."""
        confirmed = None if services is None else confirmedplan.digest_plan(sorted(services))
        await self._refuse_during_deployment(name, "removed")
        query = "filters=" + quote(msgspec.json.encode({"label": [f"{STACK_LABEL}={name}"]}))
        try:
            # The time limit is for a deployment that has begun just now.
            await self._run_shoal(["rm", name, "--timeout=1", "--yes"], author=author, plan=confirmed)
        except InvalidArgument:
            for kind in ("services", "secrets", "configs", "networks"):
                if await self._api.call("GET", kind, list[object], query=query):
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

    async def _run_in_thread(self, command: Callable[[threading.Event], T]) -> T:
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

    async def _save_file(self, name: str, text: str) -> None:
        """The new file first, so that at no time there is none."""
        data, old = text.encode(), await self._source_configs(name)
        title = _config_name(name, data)
        if all(config.spec["Name"] != title for config in old):
            labels = {STACK_LABEL: name, SOURCE: "true"}
            spec = {"Name": title, "Labels": labels, "Data": base64.b64encode(data).decode()}
            await self._api.call("POST", "configs/create", object, spec)
        for config in old:
            if config.spec["Name"] != title:
                async with self._api.request("DELETE", f"configs/{config.id}"):
                    pass  # a config that stays is a former file, and the next deployment tries again

    async def _source_configs(self, name: str) -> list[SpecView]:
        filters = quote(msgspec.json.encode({"label": [f"{STACK_LABEL}={name}", f"{SOURCE}=true"]}))
        return await self._api.call("GET", "configs", list[SpecView], query=f"filters={filters}")


def _rollback_arguments(name: str, revision: int) -> list[str]:
    return ["rollback", name, *([str(revision)] if revision else [])]


def _fallback_warning(fallback: str) -> str:
    return f"warning: docker stack deploy reads this file, and does not keep services with their data: {fallback}"


def _config_name(name: str, data: bytes) -> str:
    return f"{name}_compose-{hashlib.sha256(data).hexdigest()[:12]}"


def _check_storable(name: str, text: str) -> None:
    """Raises InvalidArgument if the compose file could not be stored in a config after the deployment."""
    if not text.strip():
        raise InvalidArgument("the compose file is empty")
    length_max = NAME_LENGTH_MAX - len(_config_name("", b""))
    if len(name) > length_max:
        raise InvalidArgument(
            f"the name of a stack may have at most {length_max} characters here, because it is part of the name of "
            "the config that stores the compose file: shorten it, or use docker stack deploy"
        )
    if len(text.encode()) >= DATA_BYTES["config"]:
        raise InvalidArgument(
            f"the compose file must be smaller than {DATA_BYTES['config']} bytes here, because a config stores it: "
            "shorten it, or use docker stack deploy"
        )
