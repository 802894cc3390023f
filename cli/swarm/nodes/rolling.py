"""`shoal node upgrade` and `reboot`: one node at a time, until the first problem."""

import argparse
import contextlib
from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final

from api.client.client import Client
from api.errors import Conflict, InvalidArgument, ShoalError, Unavailable, Upstream
from api.types.container import TASK_ID_LABEL
from api.types.nodelabels import STOPPING_MEMBERS_LABEL
from api.types.swarm_views import NodeView
from api.types.system import SystemInfo
from cli import output
from cli.consent import confirm
from cli.rebootcheck import NEEDS_REBOOT
from cli.swarm.common.connection import connect
from cli.swarm.common.retry import call_with_retries
from cli.swarm.nodes import closingports, dockercli, facts, packages, quorum, swarm
from cli.swarm.nodes.buildcache import Manager, managers_among
from cli.swarm.nodes.host import SOCKET, Host
from cli.swarm.nodes.releases import check_no_skip, check_plan
from cli.swarm.nodes.state import RESTORE, State, is_healthy, is_manager, labels_of, name_of, ssh_of

_MARKER: Final = "/run/shoal-reboot"
"""The reboot removes it."""
_SETUP: Final = "If necessary, install the docker CLI, link its socket, and add the SSH user to the group docker"


def upgrade(args: argparse.Namespace) -> str:
    def plan(state: State, node: NodeView) -> str:
        planned = args.package.version if args.package else packages.own_version()
        if args.dry_run:  # a real run checks each host's offer, which may come from its apt sources
            check_plan(state.nodes, state.order_workers_first(args.nodes), planned)
        version = node.description.engine.engine_version
        package = packages.describe(args.package, name_of(node), node.description.platform.architecture)
        lines = [f"upgrade {name_of(node)} from {version} to {package}. {_SETUP}"]
        if checks := closingports.select_checks(version, planned):
            with Host(ssh_of(node)) as host:
                if risks := closingports.list_risks(host, checks):
                    lines += risks
                    with_closing_ports[node.id] = checks
        return "\n  ".join(lines)

    asked: set[Manager] = set()
    with_closing_ports: dict[str, list[closingports.Check]] = {}
    return _run_node_by_node(
        args, plan, lambda turn: turn.upgrade(asked, with_closing_ports), "upgraded", has_package=bool(args.package)
    )


def reboot(args: argparse.Namespace) -> str:
    def plan(state: State, node: NodeView) -> str:
        drain = state.needs_drain(node)
        action = "drain and reboot" if drain else "reboot"
        condition = " if it needs that" if args.if_required else ""
        parts = [f"{action} {name_of(node)}{condition}"]
        # A drain starts replicated tasks elsewhere, unless they have volumes here.
        stopped = [
            service.name
            for service in state.services_only_on(node)
            if not drain or service.volumes or service.mode != "replicated"
        ]
        if stopped:
            parts.append(f"{', '.join(stopped)} will be down meanwhile")
        if drain:
            parts += state.drain_warnings(node)
        if not args.ignore_majority:
            parts += [f"first wait for more {members}" for members in state.find_needed_members(node)]
        if state.loses_quorum(node):
            parts.append("the swarm cannot be changed meanwhile")
        if unprotected := state.unprotected_data_on(node):
            parts.append(f"{', '.join(unprotected)} may start on another node with empty volumes (see shoal.volumes)")
        return "; ".join(parts)

    return _run_node_by_node(args, plan, _Turn.reboot, "rebooted")


def _run_node_by_node(
    args: argparse.Namespace,
    plan: Callable[[State, NodeView], str],
    act: Callable[[_Turn], bool],
    done: str,
    *,
    has_package: bool = False,
) -> str:
    # A package is the way up from any release.
    with connect(args, changes=True, accepts_any_release=has_package) as client:
        state = call_with_retries(lambda: swarm.read(client))
        nodes = state.order_workers_first(args.nodes)
        for node in nodes:
            ssh_of(node)
            state.check_quorum(node)
            if not is_healthy(node) and RESTORE not in labels_of(node):
                raise Conflict(
                    f"node {name_of(node)} is not ready. Repair it, name the other nodes, "
                    f"or remove it: shoal node remove {node.id}"
                )
        quorum.check(state.nodes, nodes, removes=False)
        if not confirm([line for member in nodes for line in plan(state, member).splitlines()], args):
            return "dry run: nothing was changed"
        left, count = [member.id for member in nodes], 0
        while left:
            state = call_with_retries(lambda: swarm.read(client))  # the leader may have changed
            node = state.order_workers_first(left)[0]
            left.remove(node.id)
            try:
                state.check_quorum(node)
                with Host(ssh_of(node)) as host:
                    count += act(_Turn(client, state, node, host, args))
            except ShoalError as error:
                message = f"stopped at {name_of(node)}: {error.message}"
                if left:
                    message += f"\nnot {done}: {', '.join(name_of(state.node(other)) for other in left)}"
                raise Conflict(message) from None
        return f"{done} {count} of {len(nodes)} nodes"


class _Turn:
    """The work on one node. `upgrade` and `reboot` return whether it was necessary."""

    def __init__(self, client: Client, before: State, node: NodeView, host: Host, args: argparse.Namespace) -> None:
        self._client, self._before, self._node, self._host, self._args = client, before, node, host, args
        self._name = name_of(node)
        self._unlock_key = ""
        if is_manager(node):
            self._unlock_key = client.get("/swarm/unlockkey", dict[str, str]).get("UnlockKey", "")
        if self._fetch_info().swarm.node_id != node.id:
            raise Conflict(f"{host.name} is not this node. Correct its address: shoal node add USER@HOST")

    def upgrade(self, asked: set[Manager], with_closing_ports: Mapping[str, list[closingports.Check]]) -> bool:
        """`with_closing_ports`: by node, the checks whose results the confirmed plan has listed."""
        if not (installed := self._read_facts().package):
            raise InvalidArgument(
                "Shoal's package is not completely installed. Run dpkg --configure -a, or upgrade by hand"
            )
        offer = packages.Offer(self._host, self._args.package)
        version = offer.version
        if version == installed and not offer.has_changes and is_build_of(version, self._fetch_info().shoal_version):
            self._complete_setup()
            output.print_line(f"{self._name}: already has {version}")
            return False
        if self._host.attempt_script('dpkg --compare-versions "$1" lt "$2"', version, installed).returncode == 0:
            raise InvalidArgument(
                f'{version} is older than its {installed}. To downgrade, follow "Go back" in docs/guides/upgrading.md'
            )
        check_no_skip(self._before.nodes, self._node.id, version)
        if self._node.id in with_closing_ports:
            closingports.confirm(self._host, with_closing_ports[self._node.id])
        output.note(f"{self._name}: installing {version}")
        offer.install(managers_among(self._before.nodes), builder=self._choose_builder(asked))
        if version == installed and not offer.has_changes:
            self._host.run("systemctl restart shoald.service", what="restart shoald")
        self._await_health()
        running = self._fetch_info().shoal_version
        if self._read_facts().package != version or not is_build_of(version, running):
            raise Conflict(f"it does not run {version} after the installation")
        self._complete_setup()
        output.print_line(f"{self._name}: runs {running}")
        return True

    def _complete_setup(self) -> None:
        """Does what `shoal node add` does today. A failure must not keep the other nodes on the old release."""
        host_facts = self._read_facts()
        output.warn(dockercli.describe_other_engine(self._host, host_facts))
        for text, step in dockercli.list_steps(self._host, host_facts):
            output.note(f"{self._name}: {text}")
            try:
                step()
            except Upstream as error:
                output.warn(f"{error.message}. To try again, run shoal node add {self._host.name}")

    def _choose_builder(self, asked: set[Manager]) -> Manager | None:
        """Workers are upgraded first, but get the build of a manager that this command will upgrade too. Each manager
        is asked once, so that a build that fails there is not repeated for every worker."""
        if is_manager(self._node):
            return Manager(self._node.id, self._host.name)
        platform = self._node.description.platform
        alike = [
            node for node in self._before.order_workers_first(self._args.nodes) if node.description.platform == platform
        ]
        for manager in managers_among(alike):
            if manager not in asked:
                asked.add(manager)
                return manager
        return None

    def reboot(self) -> bool:
        interrupted = labels_of(self._node).get(RESTORE)
        required = not self._args.if_required or self._host.attempt_script(NEEDS_REBOOT).returncode == 0
        availability = interrupted or self._node.spec["Availability"]
        if required:
            self._await_majority(lambda: swarm.read(self._client).find_needed_members(self._node))
            if self._node.spec["Availability"] != "drain":
                self._prepare_for_downtime(availability)
            with self._reserve_members():
                output.note(f"{self._name}: rebooting")
                self._host.run(f"touch {_MARKER}", what="prepare the reboot")
                with contextlib.suppress(Unavailable):  # the connection may end first
                    self._host.run("systemctl reboot", what="reboot")
                swarm.wait(self._missing_reboot, self._args.timeout)
                self._await_node()
        if required or interrupted:
            swarm.update(self._client, self._node.id, {RESTORE: ""}, Availability=availability)
            self._await_health()
        output.print_line(f"{self._name}: {'is back' if required else 'needs no reboot'}")
        return required

    @contextlib.contextmanager
    def _reserve_members(self) -> Iterator[None]:
        """Keeps updates, drains and other reboots from stopping a further member while this host shuts down."""
        is_requested = False

        def try_to_reserve() -> list[str]:
            nonlocal is_requested
            task_ids = swarm.list_member_tasks(self._client, self._node.id)
            if task_ids:
                is_requested = True
                try:
                    swarm.update(self._client, self._node.id, {STOPPING_MEMBERS_LABEL: ",".join(task_ids)})
                except Conflict as error:
                    return [error.message]
            return []

        if STOPPING_MEMBERS_LABEL in labels_of(self._node):
            # A killed command has left it, and the managers check only new reservations.
            swarm.update(self._client, self._node.id, {STOPPING_MEMBERS_LABEL: ""})
        try:
            self._await_majority(try_to_reserve)
            yield
        finally:
            if is_requested:
                # The client's manager may be the host that is down. The label then names only ended tasks.
                with contextlib.suppress(ShoalError):
                    swarm.update(self._client, self._node.id, {STOPPING_MEMBERS_LABEL: ""})

    def _await_majority(self, find_missing: Callable[[], list[str]]) -> None:
        if not self._args.ignore_majority:
            try:
                swarm.wait(find_missing, self._args.timeout)
            except Conflict as error:
                raise Conflict(f"{error.message}. If they are broken anyway, pass --ignore-majority") from None

    def _prepare_for_downtime(self, availability: str) -> None:
        """Without a drain, the host's shutdown takes its tasks out of the load balancers."""
        # The managers would hold a drain back for the majority's sake.
        is_held = self._args.ignore_majority and self._before.find_needed_members(self._node)
        if is_held or not self._before.needs_drain(self._node):
            return
        output.note(f"{self._name}: draining")
        swarm.update(self._client, self._node.id, {RESTORE: availability}, Availability="drain")
        swarm.wait(
            lambda: [f"{len(left)} tasks to leave"] if (left := self._fetch_task_ids()) else [], self._args.timeout
        )

    def _missing_reboot(self) -> list[str]:
        return (
            [] if self._host.attempt_script(f"test ! -e {_MARKER}").returncode == 0 else [f"{self._name} to shut down"]
        )

    def _await_node(self) -> None:
        def list_missing() -> Iterator[str]:
            info = self._fetch_info().swarm
            if info.local_node_state == "locked" and self._unlock_key:
                self._host.daemon.request("POST", "/swarm/unlock", {"UnlockKey": self._unlock_key})
            if info.local_node_state != "active" or info.control_available != is_manager(self._node):
                yield f"{self._name} to rejoin ({info.error or info.local_node_state})"
            elif is_manager(self._node):
                self._host.daemon.get("/nodes", list[NodeView])  # fails until it has caught up with a leader

        swarm.wait(list_missing, self._args.timeout)

    def _await_health(self) -> None:
        """The managers' view can be older than the restart, so the node's own containers have to confirm it."""

        def list_missing() -> Iterator[str]:
            yield from swarm.read(self._client).find_regressions(self._before)
            listed = self._host.daemon.get("/containers/json", list[dict[str, Any]], local=True)
            ready = {
                container["Labels"].get(TASK_ID_LABEL)
                for container in listed
                if "health: starting" not in container["Status"]
            }
            if absent := self._fetch_task_ids() - ready:
                yield f"{len(absent)} tasks of {self._name}"

        self._await_node()
        swarm.wait(list_missing, self._args.timeout)

    def _fetch_task_ids(self) -> set[str]:
        return {task.id for task in swarm.read(self._client).tasks if task.node_id == self._node.id}

    def _fetch_info(self) -> SystemInfo:
        return self._host.daemon.get("/info", SystemInfo)

    def _read_facts(self) -> facts.Facts:
        return facts.parse(self._host.run(facts.SCRIPT, SOCKET, "", what="check the host"))


def is_build_of(package_version: str, release: str) -> bool:
    """The package's version may go on after the release, but 0.3.10 is no build of 0.3.1."""
    return package_version.startswith(release) and not package_version[len(release) :][:1].isdigit()
