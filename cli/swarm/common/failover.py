"""Chooses the manager for a command: that of its docker context, or another one of the same swarm.

The choice is made by requests that only read, before the command sends any of its own. So what a command has on one
host, such as a build or an exec, stays within its reach. Only a deployment chooses again, with `replace_manager`.
"""

import contextlib
import queue
import threading
import time
from collections.abc import Sequence
from functools import partial
from typing import Final

from api.client import contextfile
from api.client.client import Client, Unreachable
from api.client.responses import decode
from api.client.target import Target
from api.errors import Conflict, NotInSwarm, ShoalError, Unavailable
from api.rules.network import managerlist
from api.rules.network.managerlist import Manager, ManagerList
from api.types.access import ACCESS_PORT
from api.types.base import Api
from api.types.swarm_views import NodeView
from api.types.system import Components, SwarmInfo
from cli import output

HEAD_START_S: Final = 2.0
"""A host that is off does not refuse a connection, so after this time the others are tried too. The context's manager
is not given up, because it may only be slow or far away."""
GRACE_S: Final = 1.0
"""How much later than another it may respond, as all do at once after an election. It has the build cache."""
OTHERS_S: Final = 12.0
"""If it responds but cannot serve, the command continues there after this time, and says what that manager knows. A
manager waits 10 s for a leader."""


class _Info(Api):
    swarm: SwarmInfo | None = None


class Probe:
    """What one daemon says about its release and its swarm."""

    def __init__(self, client: Client, manager: Manager | None = None, *, needs_leader: bool = True) -> None:
        self.client = client
        self.needs_leader = needs_leader
        self.manager = manager or Manager(host=client.target.host)
        self.version: Components | None = None
        self.info = b""
        """The response to `GET /info`, if the probe has succeeded."""
        self.swarm = ManagerList()
        self.error: ShoalError | None = None

    def run(self, swarm_id: str = "") -> None:
        """In one round trip, which the check of the release needs anyway. `swarm_id`: the only one to accept."""
        client, target = self.client, self.client.target
        read_version, read_info = partial(client.get, "/version", Components), partial(client.request, "GET", "/info")
        # A manager lists the nodes only after a leader with a majority has confirmed its state.
        read_nodes = partial(client.get, "/nodes", list[NodeView], filters={"role": ["manager"]})
        try:
            with client.read_ahead([read_version, read_info, *([read_nodes] if self.needs_leader else [])]):
                self.version, content = read_version(), read_info()
                info = decode(content, _Info).swarm
                nodes = read_nodes() if self.needs_leader else []
            if info is None or info.cluster is None:
                raise NotInSwarm("it is not a swarm manager")
            if swarm_id not in ("", info.cluster.id):
                raise Conflict("it is a manager of another swarm")
        except ShoalError as error:
            self.error = error
            return
        self.info = content
        if not self.needs_leader:
            return
        if target.url.scheme == "ssh":
            managers = managerlist.list_for_ssh(nodes, target.host, info.node_id)
        else:
            managers = managerlist.list_for_certificate(nodes)
        name = next((node.shown_name for node in nodes if node.id == info.node_id), "")
        self.manager = Manager(host=target.host, name=name, node_id=info.node_id)
        self.swarm = ManagerList(swarm_id=info.cluster.id, managers=managers)

    def describe_failure(self) -> str:
        if self.error is None:
            return "no response"
        return self.error.reason if isinstance(self.error, Unreachable) else self.error.message


class _Race:
    """Probes that run at once. Leaving the block closes the client of each but `winner`."""

    def __init__(self) -> None:
        self.winner: Probe | None = None
        self.ended: list[Probe] = []
        self._started: list[Probe] = []
        self._arrivals: queue.SimpleQueue[Probe] = queue.SimpleQueue()
        self._is_over = threading.Event()

    def __enter__(self) -> _Race:
        return self

    def __exit__(self, *_: object) -> None:
        self._is_over.set()
        for probe in self._started:
            if probe is not self.winner:
                probe.client.transport.close()

    def start(self, probe: Probe, swarm_id: str = "") -> None:
        def run() -> None:
            try:
                probe.run(swarm_id)
            except Exception as error:  # noqa: BLE001 - the command would wait for this thread forever
                probe.error = Unavailable(f"unexpected response: {error!r}")
            self._arrivals.put(probe)
            self._is_over.wait()
            if probe is not self.winner:  # here, because closing a connection waits for the thread that reads from it
                probe.client.disconnect()

        self._started.append(probe)
        threading.Thread(target=run, name="probe", daemon=True).start()

    def start_others(
        self,
        target: Target,
        managers: Sequence[Manager],
        swarm_id: str,
        *,
        needs_leader: bool = True,
        login_like: str = "",
    ) -> None:
        """`login_like`: see `Target`. Not for a context's next address, which the docker CLI must reach too."""
        for manager in managers:
            if (other := target.at(manager.host)) is not None:
                client = Client(other._replace(may_prompt=False, login_like=login_like))
                self.start(Probe(client, manager, needs_leader=needs_leader), swarm_id)

    def wait(self, timeout_s: float | None) -> bool:
        """Returns whether a further probe has ended."""
        if len(self.ended) == len(self._started):
            return False
        try:
            self.ended.append(self._arrivals.get(timeout=None if timeout_s is None else max(timeout_s, 0)))
        except queue.Empty:
            return False
        return True

    def find_success(self) -> Probe | None:
        return next((probe for probe in self.ended if probe.error is None), None)

    def list_failures(self, skipped: Probe | None = None) -> list[str]:
        others = [probe for probe in self._started if probe is not skipped]
        return [f"{probe.manager.name} at {probe.manager.host}: {probe.describe_failure()}" for probe in others]


def has_managers(target: Target) -> bool:
    """Whether it stands for a swarm: a context with SSH, or with a certificate of `shoal access`. The addresses and
    certificates of any other port are the user's, and `-H` names one daemon."""
    has_certificate = target.tls is not None and target.tls.verify and target.url.port == ACCESS_PORT
    return bool(target.context) and (target.url.scheme == "ssh" or has_certificate)


def choose_manager(target: Target, *, needs_leader: bool) -> Probe:
    """The caller closes its client. Raises Unavailable if the context's manager does not respond and no other one
    serves. Its other errors are left to the command's own requests."""
    known = contextfile.read_managers(target)
    chosen = _race_managers(target, known, needs_leader=needs_leader)
    if needs_leader:  # only then has it listed the managers
        _remember(target, known, chosen)
    return chosen


def has_other_managers(target: Target) -> bool:
    """Whether `replace_manager` has any to choose from."""
    managers = contextfile.read_managers(target).managers if has_managers(target) else []
    return len({manager.node_id for manager in managers}) > 1


def replace_manager(client: Client) -> bool:
    """After a request has failed: switches the client to another manager of its context, if its own does not serve and
    that one does. Returns whether it has."""
    target = client.target
    try:
        chosen = _race_managers(target._replace(may_prompt=False), contextfile.read_managers(target), needs_leader=True)
    except Unavailable:
        return False
    if chosen.client.target.host == target.host:
        with chosen.client:
            return False
    client.switch_to(chosen.client)
    return True


def _race_managers(target: Target, known: ManagerList, *, needs_leader: bool) -> Probe:
    own, began = Probe(Client(target), known.find(target.host), needs_leader=needs_leader), time.monotonic()

    def stays() -> bool:
        # A refusal, as of a revoked certificate, is the swarm's answer.
        return own in race.ended and not isinstance(own.error, Unavailable | NotInSwarm)

    with _Race() as race:
        race.start(own)
        race.wait(HEAD_START_S)
        if not stays():
            others = [entry for entry in known.managers if entry.host != target.host]
            login_like = target.login_like or target.host
            race.start_others(target, others, known.swarm_id, needs_leader=needs_leader, login_like=login_like)
        while not stays() and race.find_success() is None:
            has_responded = own in race.ended and not isinstance(own.error, Unreachable)
            if not race.wait(began + OTHERS_S - time.monotonic() if has_responded else None):
                break
        deadline = time.monotonic() + GRACE_S
        while own not in race.ended and race.wait(deadline - time.monotonic()):
            pass
        chosen = own if stays() else race.find_success() or own
        if isinstance(chosen.error, Unreachable):
            if not (failures := race.list_failures(own)):
                raise chosen.error
            raise Unavailable(
                "\n  ".join([f"{chosen.error.message}\nNo other manager can be used.", *failures]) + _advise(target)
            )
        race.winner = chosen
        if chosen is not own:
            reason = own.describe_failure() if own in race.ended else "no response"
            output.note(
                f"using the manager {chosen.manager.name} instead of {own.manager.shown_name} ({reason}). To switch "
                f"the context, also for docker, run: shoal node use {chosen.manager.name}"
            )
    return chosen


def choose_other_manager(target: Target, node_id: str) -> Probe:
    """Any of the context's managers but that node. The caller closes its client. Raises Unavailable."""
    known = contextfile.read_managers(target)
    with _Race() as race:
        others = [manager for manager in known.managers if manager.node_id not in (node_id, "")]
        race.start_others(target, others, known.swarm_id)
        while race.find_success() is None and race.wait(None):
            pass
        if (chosen := race.find_success()) is None:
            raise Unavailable("\n  ".join(["no other manager can be used.", *race.list_failures()]) + _advise(target))
        race.winner = chosen
    return chosen


def _advise(target: Target) -> str:
    """Several ssh that run at once cannot share the terminal, so those for the other managers ask nothing."""
    advice = "\nIf ssh has to ask for a password or about a host key, run: shoal node use NODE"
    return advice if target.url.scheme == "ssh" else ""


def refresh_managers(client: Client, target: Target) -> None:
    """After a change of the managers, so that the context knows them even if its own fails next. `target`: the
    context's."""
    if has_managers(target):
        probe = Probe(client)
        probe.run()
        _remember(target, contextfile.read_managers(target), probe)


def _remember(target: Target, known: ManagerList, probe: Probe) -> None:
    """The context's own entry stays after its node has gone, because it ties the list to the context's address."""
    own = probe.manager if probe.manager.host == target.host else known.find(target.host)
    if probe.error is None and own is not None and (current := probe.swarm.with_first(own)) != known:
        with contextlib.suppress(ShoalError):  # a read-only context works with the list that it has
            contextfile.write_managers(target, current)
