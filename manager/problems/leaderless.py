"""What a manager without a leader sees by itself. Its copy of the store may be out of date. Pure."""

from collections.abc import Collection, Iterator

import msgspec

from api.rules.labels import httplabels
from api.types.objects import Node, Service, TaskState
from api.types.overview import Problem
from api.types.usage import NodeUsage
from base.hostsocket import DOCKER
from manager.problems.datapaths import format_names
from manager.spec.checks import as_warning, service_problem, swarm_problem
from manager.spec.underlay import underlay_address_of
from manager.store.view import View


class Contacts(msgspec.Struct, frozen=True):
    """The results of asking the other managers for their leader. Nodes are named by ID."""

    own: str = ""
    unreachable: frozenset[str] = frozenset()
    led: frozenset[str] = frozenset()
    """Those that have a leader."""
    is_removed: bool = False
    """One of them has said that this node was removed from the swarm."""


def leaderless_problems(view: View, contacts: Contacts, usage: NodeUsage | None) -> Iterator[Problem]:
    """`usage`: this node's own report."""
    here = _format_node_names(view, [contacts.own]) or "This manager"
    if contacts.is_removed:  # the swarm has others to speak for it
        hint = f"{DOCKER} swarm leave --force on {here}, then join it again if it is needed"
        yield as_warning(swarm_problem("no-leader", f"{here} was removed from the swarm", hint=hint))
        return
    cut_off = {
        node.id for node in view.all(Node) if usage is not None and underlay_address_of(node) in usage.unreachable
    }
    refusing = usage.http_proxy.unreachable if usage is not None and usage.http_proxy is not None else []
    at_risk = []
    for service in view.all(Service):
        site = next(iter(httplabels.site_names(httplabels.routes(service.spec.labels)).values()), "")
        if not site:
            continue
        what = f"The site {site} is down at {here}"
        tasks = view.tasks_of_service(service.id)
        nodes = {task.node_id for task in tasks if task.wanted and task.status.state is TaskState.RUNNING}
        if nodes and nodes <= cut_off:
            yield service_problem(
                "site-down", service, what, f"its tasks on {_format_node_names(view, nodes)} are unreachable"
            )
        elif service.id in refusing:
            # Without a leader, the store does not learn that tasks have ended.
            yield service_problem("site-down", service, what, f"no task of {service.spec.name} accepts connections")
        elif nodes and nodes <= contacts.unreachable | cut_off:  # tasks outlive their daemon
            at_risk.append(site)
    yield _no_leader_problem(view, contacts, here, at_risk)


def _no_leader_problem(view: View, contacts: Contacts, here: str, at_risk: Collection[str]) -> Problem:
    managers = sum(node.manager_status is not None for node in view.all(Node))
    lost = _format_node_names(view, contacts.unreachable)
    stopped = "no lost task is replaced, and no schedule or backup runs"
    if contacts.led:
        why = f"{_format_node_names(view, contacts.led)} has one, so the swarm goes on without {here}"
        hint = f"check the network and firewall of {here}"
    elif not contacts.own:
        # The others have not been asked yet, and may have a quorum.
        why = f"if the other managers have none either, changes fail, {stopped}"
        hint = f"run {DOCKER} node ls on the other managers, and sudo shoal doctor on each"
    elif len(contacts.unreachable) > managers // 2:
        why = f"if those managers are down, {stopped}; if only {here} is cut off, the swarm goes on without it"
        hint = f"run {DOCKER} node ls on {lost}: if it works there, check the network of {here}; otherwise start them"
    else:
        # No group of managers that is out of sight can have a quorum.
        why = f"until a majority of the managers is back, changes fail, {stopped}"
        hint = (
            "bring managers back, and run sudo shoal doctor on each. Only if they are lost permanently: "
            f"{DOCKER} swarm init --force-new-cluster"
        )
    if is_autolock_on(view) and not contacts.led:
        hint = f"run {DOCKER} swarm unlock on each manager that has restarted. Otherwise {hint}"
    if at_risk:
        why = f"{format_names(at_risk)} may be down, with all tasks on unreachable nodes; {why}"
    if lost:
        return swarm_problem("no-leader", f"{here} has no leader, and cannot reach {lost}", why, hint)
    return swarm_problem("no-leader", f"{here} has no leader" if contacts.led else "The swarm has no leader", why, hint)


def is_autolock_on(view: View) -> bool:
    cluster = view.cluster()
    return cluster is not None and cluster.spec.encryption_config.auto_lock_managers


def _format_node_names(view: View, node_ids: Collection[str]) -> str:
    return format_names([node.shown_name for node in view.all(Node) if node.id in node_ids])
