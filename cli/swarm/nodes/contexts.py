"""The docker context of a swarm: creates it, and keeps it in step with the managers."""

import argparse
import os
import shutil
from typing import Final

from api.client import contextfile
from api.client.client import Client
from api.client.target import Target, resolve
from api.errors import Conflict, InvalidArgument, NotFound, ShoalError, Unavailable, Upstream
from api.rules.network.managerlist import Manager
from api.types.access import ClientView
from api.types.swarm_views import SwarmView
from base.programs import ProgramError, run_program
from cli import output
from cli.swarm.common import failover
from cli.swarm.common.connection import connect, name_target_in_hints

DOCKER_S: Final = 60


def check(name: str, url: str) -> None:
    """Raises ShoalError if `use` would fail, or replace another context."""
    if shutil.which("docker") is None:
        raise NotFound("docker is not in the PATH: install the docker CLI on this machine")
    if _host_of(name) not in ("", url):
        raise Conflict(
            f"the docker context {name} is for {_host_of(name)}. To add the host to that swarm, pass "
            f"--context {name}. For a new swarm, choose another --name"
        )


def use(name: str, url: str) -> None:
    """Creates it if necessary, and checks it with a new login, which has the user's new groups."""
    if not _host_of(name):
        _run_docker_context("create", "--docker", f"host={url}", "--description", "Shoal swarm", "--", name)
    with Client(resolve(context=name)) as client:
        client.get("/swarm", SwarmView)
        failover.refresh_managers(client, client.target)
    _run_docker_context("use", "--", name)
    for variable in ("DOCKER_HOST", "DOCKER_CONTEXT"):
        if os.environ.get(variable):
            output.warn(f"{variable} is set, and overrides the context {name}")


def use_manager(args: argparse.Namespace) -> str:
    """`shoal node use`. It connects as the context will, so ssh may ask for a password or about a new host key."""
    target = name_target_in_hints(args.host, args.context)
    if not failover.has_managers(target):
        raise InvalidArgument(f"{target.name} is not a docker context with SSH or with a certificate of shoal access")
    if not _find_entries(target, args.node):
        connect(args, changes=False).__exit__()  # the manager may be newer than the list
    if not (entries := _find_entries(target, args.node)):
        raise NotFound(f"no manager has the name {args.node}: shoal node ls lists the nodes")
    if len({entry.node_id for entry in entries}) > 1:
        raise InvalidArgument(f"several managers are named {args.node}: use the ID that shoal node ls --json shows")
    failures = []
    for other in filter(None, (target.at(entry.host) for entry in entries)):
        with Client(other) as client:
            probe = failover.Probe(client)
            probe.run(contextfile.read_managers(target).swarm_id)
        if probe.error is None:
            return switch(target, probe)
        failures.append(f"{other.host}: {probe.describe_failure()}")
    raise Unavailable("\n  ".join([f"cannot use {args.node}, so the context is unchanged:", *failures]))


def _find_entries(target: Target, node: str) -> list[Manager]:
    return [
        entry for entry in contextfile.read_managers(target).managers if node and node in (entry.name, entry.node_id)
    ]


def switch(target: Target, probe: failover.Probe) -> str:
    """Points the context at a manager that has just responded. Returns the line for the user."""
    contextfile.write_managers(target, probe.swarm.with_first(probe.manager), new_host=probe.manager.host)
    return f"the docker context {target.context} now uses {probe.manager.name}, at {probe.manager.host}"


def names_node(target: Target, node_id: str) -> bool:
    """Whether it is a context whose own manager is that node, be it up or down."""
    own = contextfile.read_managers(target).find(target.host) if failover.has_managers(target) else None
    return own is not None and own.node_id == node_id


def follow_managers(client: Client, args: argparse.Namespace, change: str) -> None:
    """After a manager was added or removed, so it raises nothing. `change` continues "they"."""
    try:
        failover.refresh_managers(client, resolve(args.host, args.context))
        names = [view.name for view in client.get("/swarm/access", list[ClientView]) if not view.expired]
    except ShoalError as error:
        output.warn(f"cannot tell whether files of shoal access add are outdated: {error.message}")
        return
    if names:
        output.warn(
            f"the context files of {', '.join(names)} are outdated: they {change}. An imported context updates itself. "
            "Where CI imports the file for each job, replace it with a new one of shoal access add"
        )


def _host_of(name: str) -> str:
    try:
        return resolve(context=name).host
    except NotFound:
        return ""


def _run_docker_context(*words: str) -> None:
    try:
        run_program(["docker", "context", *words], timeout_s=DOCKER_S)
    except ProgramError as error:
        raise Upstream(f"docker context {words[0]} failed: {error}") from None
