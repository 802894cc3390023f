"""Opens the client for a command's `-H` and `--context`."""

import argparse
import contextlib
import os
from collections.abc import Iterator
from functools import partial
from typing import Final

from api.client.client import Client, Unreachable, segment
from api.client.responses import decode
from api.client.target import Target, resolve
from api.errors import InvalidArgument, NotSupported, ShoalError
from api.types.levels import OLDEST_RELEASE
from api.types.system import Components, SystemInfo
from base.hostsocket import DEFAULT_HOST, DOCKER_SOCKET, SOCKET_DROP_IN
from base.text import parse_release_series
from cli import output
from cli.swarm.common import failover
from cli.swarm.common.retry import call_first

NO_SWARM: Final = "To create a swarm, run shoal node add USER@HOST. To use an existing one, pass -H ssh://USER@HOST"


def connect(
    args: argparse.Namespace,
    *,
    changes: bool,
    accepts_any_release: bool = False,
    is_for_one_host: bool = False,
    needs_leader: bool = True,
) -> Client:
    """`changes`: the command changes the swarm, so it names a remote target first. `is_for_one_host`: no other manager
    can stand in for that of a context. Without `needs_leader`, any manager that responds will do. Raises as `resolve`
    and as a request, and NotSupported for a daemon that is too old."""
    probe = _choose_daemon(args, changes=changes, is_for_one_host=is_for_one_host, needs_leader=needs_leader)
    with contextlib.ExitStack() as on_failure:
        client = on_failure.enter_context(probe.client)
        if not accepts_any_release:
            _require_release(client, probe.version or _read_version(client))
        on_failure.pop_all()
    return client


@contextlib.contextmanager
def connect_with_info(args: argparse.Namespace, *, changes: bool) -> Iterator[tuple[Client, SystemInfo]]:
    """As `connect`. The daemon's description costs no further round trip."""
    probe = _choose_daemon(args, changes=changes, is_for_one_host=False, needs_leader=True)
    with probe.client as client:
        read_info = partial(client.request, "GET", "/info")
        with client.read_ahead([] if probe.info else [partial(_read_version, client), read_info]):
            _require_release(client, probe.version or _read_version(client))
            info = decode(probe.info or call_first(read_info), SystemInfo)
        yield client, info


def _choose_daemon(
    args: argparse.Namespace, *, changes: bool, is_for_one_host: bool, needs_leader: bool
) -> failover.Probe:
    """The probe has run only if there was a choice."""
    target = name_target_in_hints(args.host, args.context)
    if changes and (not target.is_local or (target.context and target.host != DEFAULT_HOST)):
        output.note(f"target: {target.name}")
        output.has_named_target = True
    if failover.has_managers(target) and not is_for_one_host:
        return failover.choose_manager(target, needs_leader=needs_leader)
    return failover.Probe(Client(target))


def _read_version(client: Client) -> Components:
    try:
        return call_first(partial(client.get, "/version", Components))
    except Unreachable as error:
        target = client.target
        # Where a daemon has never run, the user has not chosen a swarm yet.
        if target == Target(DEFAULT_HOST) and not os.path.exists(os.path.dirname(target.path)):
            raise Unreachable(target, f"{error.reason}. {NO_SWARM}") from None
        raise


def _require_release(client: Client, version: Components) -> None:
    """An older daemon ignores what it does not know in a request, and reports a success."""
    release = next((component.version for component in version.components if component.name == "Shoal"), "")
    if parse_release_series(release) < parse_release_series(OLDEST_RELEASE):
        runs = f"runs Shoal {release}" if release else "runs another engine, or Shoal 0.1.0"
        raise NotSupported(
            f"{client.target.name} {runs}, but this client needs Shoal {OLDEST_RELEASE} or later. Use the client of "
            "the swarm's release, or install each later release in turn: shoal node upgrade --package FILE"
        )


def name_target_in_hints(host: str | None, context: str | None) -> Target:
    """Returns the target of these flags. From now on, the commands in messages reach it. Raises as `resolve`."""
    target = resolve(host, context)
    output.target_flag = output.docker_flag = _find_needed_flag(host, context, target)
    if target.is_local:
        output.note_local_login()
    else:
        output.logins_as_root.add(target.url.scheme == "ssh" and target.url.username == "root")
    is_default = target.host == DEFAULT_HOST and not target.context and not os.environ.get("DOCKER_HOST")
    if is_default and not output.docker_flag and not _is_dockers_default(target):
        output.docker_flag = ["-H", DEFAULT_HOST]
    return target


def _find_needed_flag(host: str | None, context: str | None, target: Target) -> list[str]:
    """The flag that chose the target, unless a command without it reaches the same one."""
    with contextlib.suppress(ShoalError):
        if (not context and not host) or resolve() == target:
            return []
    return ["--context", context] if context else ["-H", host or ""]


def _is_dockers_default(target: Target) -> bool:
    """By the link of `shoal node add`, or by the second socket of `shoal install`."""
    return os.path.realpath(DOCKER_SOCKET) == os.path.realpath(target.path) or os.path.exists(SOCKET_DROP_IN)


def service_path(service: str) -> str:
    """Raises InvalidArgument."""
    return f"/services/{segment(require_not_empty(service))}"


def require_not_empty(service: str) -> str:
    if not service:
        raise InvalidArgument("the service's name is empty: shoal status --all lists the names")
    return service
