"""The command line of `shoald run`, and the life of its temporary service."""

from __future__ import annotations

import argparse
import contextlib
import os
import secrets
import signal
import sys
import time
from collections.abc import Sequence
from typing import Final, NoReturn

from api.client.remote import Remote, add_host_argument, segment
from api.errors import InvalidArgument, NotFound, ShoalError, Unavailable
from cli.swarm.deploy.images import local_image
from cli.swarm.deploy.model import IMAGE_ID
from cli.swarm.deploy.progress import reason
from cli.swarm.deploy.rollout import printable
from cli.swarm.deploy.swarm import Deployed, Json, deployed, tasks_of
from cli.swarm.logins import auth_header
from cli.swarm.oneoff import terminal
from cli.swarm.oneoff.spec import Overrides, one_off

FAILED: Final = 125
"""The exit status if the command could not be run, as for `docker run`."""
POLL_S: Final = 0.05
UNSCHEDULABLE_S: Final = 10.0
STATUS_S: Final = 15.0
"""From the end of the output until the node has reported the exit status."""
_ENDED: Final = ("complete", "failed", "rejected", "shutdown", "orphaned", "remove")


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="shoald run",
        description="Run a command once with a service's image, environment, secrets, volumes and networks.",
    )
    add = parser.add_argument
    add("service", help="name or ID, such as shop_web")
    add("command", nargs="*", help="after --; it replaces the service's command, and follows its entrypoint")
    add("-e", "--env", action="append", default=[], help="NAME=VALUE, or NAME to pass on your own value; repeatable")
    add("-u", "--user", help="instead of the service's user")
    add("-w", "--workdir", help="instead of the service's working directory")
    add("--entrypoint", help="instead of the service's entrypoint")
    add("-T", "--no-tty", action="store_true", help="allocate no terminal, even if input and output are one")
    add("--with-registry-auth", action="store_true", help="send your registry login, for a node that has to pull")
    add_host_argument(parser)
    return parser


def main(words: Sequence[str]) -> NoReturn:
    """Exits with the command's status."""
    at = words.index("--") if "--" in words else len(words)
    given = _parser().parse_args(list(words[:at]))
    given.command += words[at + 1 :]
    try:
        with terminal.exiting_on_signals(), Remote(given.host) as remote:
            status = _run(remote, given)
    except ShoalError as error:
        sys.stderr.write(f"shoald: {printable(error.message)}\n")
        status = FAILED
    except BrokenPipeError:
        status = 128 + signal.SIGPIPE
    raise SystemExit(status)


def _run(remote: Remote, given: argparse.Namespace) -> int:
    if not given.service:
        raise InvalidArgument("the service's name is empty: docker service ls lists the names")
    if given.entrypoint == "" and not given.command:
        raise InvalidArgument("an empty --entrypoint needs a command")
    view = remote.get(f"/services/{segment(given.service)}")
    service = deployed(view)
    container = service.spec.task_template.container_spec
    build = view.get("PinnedImage", {}).get("ID") or container.labels.get(IMAGE_ID, "")
    named = local_image(remote, container.image) if build else None
    overrides = Overrides(
        image="" if named is not None and named["Id"] == build else build,  # the name may mean a newer build by now
        args=given.command,
        entrypoint=given.entrypoint,
        env=[_variable(each) for each in given.env],
        user=given.user,
        workdir=given.workdir,
        tty=terminal.has_terminal() and not given.no_tty,
    )
    spec = one_off(service.spec, overrides, secrets.token_hex(3), _node_of(remote, service))
    headers = auth_header(container.image) if given.with_registry_auth else {}
    try:
        identifier = remote.call("POST", "/services/create", spec, headers, localImage=bool(build))["ID"]
        task = _prepared(remote, identifier)
        _attach(remote, task["ID"], tty=overrides.tty)
        return _status(remote, task["ID"])
    finally:
        _remove(remote, spec.name)


def _variable(text: str) -> str:
    if "=" not in text and text not in os.environ:
        raise InvalidArgument(f"cannot pass on the variable {text}: it is not set. Use --env {text}=VALUE")
    return text if "=" in text else f"{text}={os.environ[text]}"


def _node_of(remote: Remote, service: Deployed) -> str:
    """The node with the service's volumes; else one that runs it, and so has its image; else empty."""
    (report,) = remote.get("/swarm/status", service=service.id)
    volumes = report.get("Volumes") or {}
    homes = [home for home in volumes.get("Homes", []) if home["NodeState"] != "removed" and not home["ScaledAway"]]
    if homes := homes or (volumes.get("Homes", []) if volumes.get("Policy") else []):
        return str(next((home for home in homes if home["NodeState"] == "ready"), homes[0])["NodeID"])
    active = {node["ID"] for node in remote.get("/nodes") if node["Spec"]["Availability"] == "active"}
    running = [task for task in tasks_of(remote, service.id) if task["DesiredState"] == task["Status"]["State"]]
    running = [task for task in running if task["DesiredState"] == "running" and task["NodeID"] in active]
    return str(running[-1]["NodeID"]) if running else ""


def _prepared(remote: Remote, service_id: str) -> Json:
    """The task, once it has a container. That waits for our connection."""
    began = time.monotonic()
    while True:
        for task in tasks_of(remote, service_id):
            status = task["Status"]
            stuck = status["State"] == "pending" and status.get("Err") and time.monotonic() - began > UNSCHEDULABLE_S
            if stuck or status["State"] in _ENDED:
                raise InvalidArgument(f"cannot start the task: {reason(task)}")
            if "ContainerStatus" in status:
                return task
        time.sleep(min(POLL_S + (time.monotonic() - began) / 20, 1))


def _attach(remote: Remote, task_id: str, *, tty: bool) -> None:
    def resize(rows: int, columns: int) -> bool:
        try:
            remote.call("POST", f"/containers/task/{task_id}/resize", h=rows, w=columns)
        except ShoalError:  # not started yet
            return False
        return True

    with remote.hijack(f"/containers/task/{task_id}/attach", stream=1, stdin=1, stdout=1, stderr=1) as stream:
        terminal.pump(stream, terminal=tty, resize=resize)
    remote.disconnect()  # it has been idle for as long as the command ran


def _status(remote: Remote, task_id: str) -> int:
    deadline = time.monotonic() + STATUS_S
    while time.monotonic() < deadline:
        with contextlib.suppress(Unavailable):
            task = remote.get(f"/tasks/{task_id}")
            status = task["Status"]
            code = int(status.get("ContainerStatus", {}).get("ExitCode", 0))
            if status["State"] == "complete" or status.get("Err") == f"task: non-zero exit ({code})":
                return code
            if status["State"] in _ENDED:
                sys.stderr.write(f"shoald: the task did not finish: {printable(reason(task))}\n")
                return code if code > 0 else FAILED
        time.sleep(POLL_S)
    raise Unavailable(f"lost the connection to task {task_id}. It is being stopped, and may not have finished")


def _remove(remote: Remote, name: str) -> None:
    """Stops the command if it still runs."""
    try:
        remote.call("DELETE", f"/services/{name}")
    except NotFound:
        pass
    except ShoalError as error:
        sys.stderr.write(f"warning: cannot remove the temporary service {name}: {error.message}\n")
