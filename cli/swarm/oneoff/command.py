"""The command line of `shoal run`, and the life of its temporary service."""

import argparse
import contextlib
import errno
import os
import secrets
import signal
import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Final, NoReturn

from api.client.client import Client
from api.errors import InvalidArgument, NotFound, ShoalError, Unavailable
from api.rules.wording.taskerrors import non_zero_exit
from api.types.servicestatus import ServiceReport
from api.types.swarm import Mount
from api.types.swarm_views import NodeView, ServiceCreated, ServiceView, TaskView
from api.types.volumeviews import SwarmVolumes
from cli import output
from cli.parser import SERVICE, Parser
from cli.swarm.common import project, terminal
from cli.swarm.common.connection import connect, service_path
from cli.swarm.common.logins import auth_header
from cli.swarm.common.polling import Poll
from cli.swarm.common.services import tasks_of
from cli.swarm.deploy.model import IMAGE_ID, STACK
from cli.swarm.deploy.progress import describe_task_reason
from cli.swarm.deploy.swarm import Deployed, to_deployed
from cli.swarm.deploy.translate.lookups import local_image
from cli.swarm.nodes.state import name_of
from cli.swarm.oneoff import copies, leftovers, livedata, unattended
from cli.swarm.oneoff.connectionwatch import ConnectionWatch
from cli.swarm.oneoff.spec import Overrides, make_one_off_spec

FAILED: Final = 125
"""The exit status if the command could not be run, as for `docker run`."""
POLL_S: Final = 0.05
UNSCHEDULABLE_S: Final = 10.0
STATUS_S: Final = 15.0
"""From the end of the output until the node has reported the exit status."""
_ENDED: Final = ("complete", "failed", "rejected", "shutdown", "orphaned", "remove")
_HANGUP: Final = 128 + signal.SIGHUP


class _Disconnected(Exception):
    """This client is no longer connected to its command, and the user has not asked to stop that."""

    def __init__(self, reason: str, status: int = FAILED) -> None:
        self.reason, self.status = reason, status


def _build_parser() -> Parser:
    parser = Parser(
        "run",
        examples=["shop_web -- ./manage.py migrate", "-u root shop_web -- sh", "-d shop_web -- ./manage.py reindex"],
        description="Run a command once with a service's image, environment, secrets, volumes and networks.",
    )
    add = parser.add_argument
    add("service", metavar=SERVICE, help="name or ID, such as shop_web")
    add("command", nargs="*", help="after --; it replaces the service's command, and follows its entrypoint")
    add("-d", "--detach", action="store_true", help="return once it has started, without input; say how to follow it")
    add("-e", "--env", action="append", default=[], help="NAME=VALUE, or NAME to pass on your own value; repeatable")
    add("-u", "--user", help="instead of the service's user")
    add("-w", "--workdir", help="instead of the service's working directory")
    add(
        "-v",
        "--volume",
        action="append",
        default=[],
        metavar="COPY:PATH",
        help="also mount a copy that shoal volume restore has made of the stack's data; repeatable",
    )
    add("--entrypoint", help="instead of the service's entrypoint")
    add("-T", "--no-tty", action="store_true", help="allocate no terminal, even if input and output are one")
    add("--write", action="store_true", help="also write to data that a running database may be using")
    add("--with-registry-auth", action="store_true", help="send your registry login, for a node that has to pull")
    parser.add_target()
    return parser


def main(words: Sequence[str]) -> NoReturn:
    """Exits with the command's status."""
    at = words.index("--") if "--" in words else len(words)
    args = _build_parser().parse(words[:at])
    args.command += words[at + 1 :]
    run_and_exit(_run_one_off_command, args)


def run_and_exit(run: Callable[[Client, argparse.Namespace], int], args: argparse.Namespace) -> NoReturn:
    """Exits with the status that `run` returns, or with `FAILED` after an error."""
    try:
        with terminal.exiting_on_signals(), connect(args, changes=True) as client:
            status = run(client, args)
    except ShoalError as error:
        output.print_error(error.message)
        status = FAILED
    except BrokenPipeError:
        status = 128 + signal.SIGPIPE
    raise SystemExit(status)


def _run_one_off_command(client: Client, args: argparse.Namespace) -> int:
    if args.entrypoint == "" and not args.command:
        raise InvalidArgument("an empty --entrypoint needs a command")
    view = client.get(service_path(project.full_name(client, args.service)), ServiceView)
    service = to_deployed(view)
    container = service.spec.task_template.container_spec
    build = view.pinned_image.id if view.pinned_image else container.labels.get(IMAGE_ID, "")
    named = local_image(client, container.image) if build else None
    mounts, nodes = copies.parse_mounts(args.volume, service.spec), _nodes_of(client, service)
    node_of_copies = _node_of_copies(client, service, mounts, nodes) if mounts else ""
    protection = livedata.Protection()
    if not args.write:
        protection = livedata.plan_protection(client, service, args.command, args.entrypoint, has_copy=bool(mounts))
    output.warn(protection.warning)
    overrides = Overrides(
        read_only=list(protection.read_only),
        image="" if named is not None and named.id == build else build,  # the name may mean a newer build by now
        args=args.command,
        entrypoint=args.entrypoint,
        env=[parse_variable(assignment) for assignment in args.env],
        user=args.user,
        workdir=args.workdir,
        tty=terminal.has_terminal() and not args.no_tty and not args.detach,
        is_detached=args.detach,
        copies=mounts,
        node_of_copies=node_of_copies,
    )
    node_id = (node_of_copies or nodes[0]) if nodes else ""
    spec = make_one_off_spec(service.spec, overrides, secrets.token_hex(3), node_id)
    headers = auth_header(container.image) if args.with_registry_auth else {}
    leftovers.remove_abandoned(client, spec.labels.get(STACK, ""), time.time_ns())
    keeps_running, progress = False, terminal.Input()
    try:
        identifier = client.post("/services/create", ServiceCreated, spec, headers, localImage=bool(build)).id
        if args.detach:
            _wait_for_task(client, identifier, _has_started)
            keeps_running = True
            output.print_line(spec.name)
            _print_next_steps(args, spec.name)
            return 0
        task = _wait_for_task(client, identifier, _is_prepared)
        _attach_to_task(client, task.id, progress, tty=overrides.tty)
        return _wait_for_exit_status(client, task.id)
    except _Disconnected as disconnected:
        # A command with a terminal would wait for its user forever. One with a part of its input must not act on that.
        is_cut_off = progress.has_begun and not progress.is_complete and progress.is_piped
        keeps_running = not overrides.tty and not is_cut_off
        with contextlib.suppress(OSError):  # the terminal may be gone
            if keeps_running:
                survival = unattended.describe_survival(
                    has_sent_input=progress.is_piped and progress.has_begun,
                    expects_input=progress.is_piped and not progress.is_complete,
                )
                output.print_error(f"{disconnected.reason}. {survival}")
                _print_next_steps(args, spec.name)
            else:
                output.print_error(f"{disconnected.reason}. {unattended.describe_stop(is_cut_off=is_cut_off)}")
        return disconnected.status
    finally:
        if not keeps_running:
            _remove_service(client, spec.name)


def _print_next_steps(args: argparse.Namespace, name: str) -> None:
    target = ["--context", args.context] if args.context else ["-H", args.host] if args.host else []
    for line in unattended.list_next_steps(target, name):
        output.note(line)


def parse_variable(text: str) -> str:
    if "=" not in text and text not in os.environ:
        raise InvalidArgument(f"cannot pass on the variable {text}: it is not set. Use --env {text}=VALUE")
    return text if "=" in text else f"{text}={os.environ[text]}"


def _nodes_of(client: Client, service: Deployed) -> list[str]:
    """The nodes with the service's volumes; else those that run it, and so have its image. The best is the first."""
    (report,) = client.get("/swarm/status", list[ServiceReport], service=service.id)
    if (volumes := report.volumes) is not None:
        homes = [home for home in volumes.homes if home.node_state != "removed" and not home.scaled_away]
        if homes := homes or (volumes.homes if volumes.policy else []):
            return [home.node_id for home in homes if home.node_state == "ready"] or [homes[0].node_id]
    active = {node.id for node in client.get("/nodes", list[NodeView]) if node.spec["Availability"] == "active"}
    running = [task for task in tasks_of(client, service.id) if task.desired_state == task.status.state == "running"]
    return [task.node_id for task in reversed(running) if task.node_id and task.node_id in active]


def _node_of_copies(client: Client, service: Deployed, mounts: Sequence[Mount], nodes: Sequence[str]) -> str:
    related = {service.spec.name}
    if stack := service.spec.labels.get(STACK):
        members = client.get("/services", list[ServiceView], filters={"label": [f"{STACK}={stack}"]})
        related |= {member.spec["Name"] for member in members}
    names = {node.id: name_of(node) for node in client.get("/nodes", list[NodeView])}
    return copies.choose_node(
        [mount.source for mount in mounts],
        client.get("/swarm/volumes", SwarmVolumes),
        service.spec.name,
        related,
        {node_id: names.get(node_id, node_id) for node_id in nodes},
    )


def _wait_for_task(client: Client, service_id: str, is_ready: Callable[[TaskView], bool]) -> TaskView:
    poll = Poll(UNSCHEDULABLE_S)
    while True:
        for task in tasks_of(client, service_id):
            if is_ready(task):
                return task
            if task.status.state in _ENDED or (task.status.state == "pending" and task.status.err and poll.expired):
                raise InvalidArgument(f"cannot start the task: {describe_task_reason(task)}")
        poll.pause(min(POLL_S + poll.elapsed_s / 20, 1))


def _is_prepared(task: TaskView) -> bool:
    """Whether it has a container, which waits for our connection."""
    return bool(task.status.container_status) and task.status.state not in _ENDED


def _has_started(task: TaskView) -> bool:
    return task.status.state == "running" or _has_exited(task)


def _has_exited(task: TaskView) -> bool:
    """Whether its command has run, and has ended by itself."""
    return task.status.state == "complete" or task.status.err == non_zero_exit(_exit_code_of(task))


def _exit_code_of(task: TaskView) -> int:
    return (task.status.container_status.exit_code or 0) if task.status.container_status else 0


def _attach_to_task(client: Client, task_id: str, progress: terminal.Input, *, tty: bool) -> None:
    """Until its output ends. Raises _Disconnected."""

    def resize(rows: int, columns: int) -> bool:
        try:
            client.request("POST", f"/containers/task/{task_id}/resize", h=rows, w=columns)
        except ShoalError:  # not started yet
            return False
        return True

    attach = partial(client.hijack, f"/containers/task/{task_id}/attach", stream=1, stdin=1, stdout=1, stderr=1)
    if tty:
        with attach() as stream:
            terminal.pump(stream, terminal=True, resize=resize)
        return
    with contextlib.closing(ConnectionWatch(client)) as watch, attach() as stream, _disconnecting_on_hangup():
        watch.start(stream)
        terminal.pump(stream, terminal=False, resize=resize, progress=progress)
        # The command may have ended by now, but its status would hide that input or output is missing.
        if watch.was_lost():
            raise _Disconnected(f"lost the connection to task {task_id}")


@contextlib.contextmanager
def _disconnecting_on_hangup() -> Iterator[None]:
    """Unlike SIGINT and SIGTERM, the end of a terminal is no request to stop. A write may fail before its signal."""
    try:
        yield
    except SystemExit as leaving:
        if leaving.code != _HANGUP:
            raise
    except OSError as error:
        if error.errno != errno.EIO:
            raise
    else:
        return
    signal.signal(signal.SIGHUP, signal.SIG_IGN)  # both the shell and the kernel send one
    raise _Disconnected("the terminal was closed", _HANGUP)


def _wait_for_exit_status(client: Client, task_id: str) -> int:
    poll = Poll(STATUS_S, POLL_S)
    while not poll.expired:
        with contextlib.suppress(Unavailable):
            task = client.get(f"/tasks/{task_id}", TaskView)
            code = _exit_code_of(task)
            if _has_exited(task):
                return code
            if task.status.state in _ENDED:
                output.print_error(f"the task did not finish: {describe_task_reason(task)}")
                return code if code > 0 else FAILED
        poll.pause()
    raise _Disconnected(f"lost the connection to task {task_id}")


def _remove_service(client: Client, name: str) -> None:
    """Stops the command if it still runs."""
    try:
        client.request("DELETE", f"/services/{name}")
    except NotFound:
        pass
    except ShoalError as error:
        output.warn(f"cannot remove the temporary service {name}: {error.message}. Run docker service rm {name}")
