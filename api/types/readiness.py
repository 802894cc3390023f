"""When a task counts as started, which ports the hosts use, and whether a route responds."""

from __future__ import annotations

import enum
from typing import Final, NamedTuple

from api.types.base import Api, Record

LISTENERS_SERVICE: Final = "listeners"
"""On the peer channel. The node sends its `NodeListeners`."""
DATA_CHANGES_SERVICE: Final = "data-changes"
"""On the peer channel. A manager sends `TaskIds`, and the node returns those of the tasks that change their data."""
UNTOUCHED_DATA_SERVICE: Final = "untouched-data"
"""On the peer channel. A manager sends `ContainerIds`, and the node returns those whose data is as at their start."""
RESPONSE_S: Final = 5.0
"""How long a deployment waits for the response of a page."""
NO_RESPONSE: Final = 0
"""In place of a status: the connection has stayed silent for `RESPONSE_S`."""
NO_SERVER_ERROR: Final = 499
"""In place of a status of which only that is known."""
USER_AGENT: Final = "shoal-deploy"
DATA_QUIET_S: Final = 60
"""Data counts as changing for this long after a write, because a migration may compute between two writes."""


class PortCheck(enum.StrEnum):
    NONE = ""
    """The task awaits no port, has not been checked yet, or has passed."""
    CLOSED = "closed"
    """A port has not accepted a connection yet, or a page gives an error. The program may still be starting."""
    FAILED = "failed"
    """The program has started, and a port keeps refusing or a page keeps failing. The task runs on, and its update
    fails."""


class StartChecks(enum.StrEnum):
    """When failed health checks end a task that has not been healthy yet (`manager.startup.checks`)."""

    ALWAYS = ""
    """As in Swarm."""
    ONCE_LISTENING = "once-listening"
    """They count from the moment at which the program listens on a port."""
    BY_IMAGE = "by-image"
    """`ONCE_LISTENING` if the image exposes a port, and otherwise `ALWAYS`."""
    NEVER = "never"


class ServedVersion(Record, frozen=True, kw_only=True):
    """The last version of a service that has served. The fact outlasts its tasks."""

    digest: str
    spec_version: int = 0
    listens: bool | None = None
    """As `TaskStatus.listens`."""


class ListenWait(Record, frozen=True, kw_only=True):
    """What a new task must listen on before it gets traffic (`manager.startup.listening`)."""

    ports: list[int] = []
    """Targets of its published ports. If there is none, any port is enough."""
    is_limited: bool = False
    """The task gets traffic after a while even if it does not listen."""


class PageRequest(Record, frozen=True, kw_only=True):
    """What the HTTP proxy sends to a task for an anonymous visitor."""

    url: str
    """As the visitor has it."""
    prefix: str = ""
    """The proxy removes this from the path."""
    port: int
    h2c: bool = False
    paths: list[str] = []
    """Those of its route. Only a redirect to one of them is followed."""
    other_paths: list[str] = []
    """Those of the host name's other routes, which may lie below them."""


class ComparedPage(Record, frozen=True, kw_only=True):
    new: PageRequest
    old: PageRequest
    is_protected: bool = False
    """Its route has `basic-auth`, `allow` or `forward-auth`."""
    old_status: int = 0
    """For `stop-first`: what the old version gave before the deployment. 0: it has to be asked."""


class ResponseCheck(Record, frozen=True, kw_only=True):
    """The pages that a task of a new version must serve before it gets traffic (`manager.startup.responses`)."""

    address: str
    """Of the task: on the ingress network, or without a route, on a network that it shares with the old task."""
    old_address: str
    """Of a task that serves. Without one it is `address`, so a node that lacks `old_status` finds no difference."""
    pages: list[ComparedPage]
    """Empty without a route. The node then compares the ports (`worker.exec.portcomparison`)."""
    hosts: list[str] = []
    """Without a route: host names of the stack, for a program that refuses a request without one."""
    is_alone: bool = False
    """No other task serves, so requests wait while this one is held."""
    grace_s: int = 0
    """Its errors count only this long after the first one."""
    awaited_service: str = ""
    """Its errors do not count for now, because this service's new version is not live yet."""


class HeldTimes(Record, frozen=True, kw_only=True):
    """Of a task that `ResponseCheck` has held. In ns, by its node's clock; 0 if the state does not apply now."""

    since: int
    error_since: int = 0
    """Since when its errors count."""
    unavailable_since: int = 0
    """Since when it gives only a 503 or no response, as during a warm-up."""
    passing_since: int = 0


class TaskIds(Record, frozen=True, kw_only=True):
    ids: list[str] = []


class ContainerIds(Record, frozen=True, kw_only=True):
    ids: list[str] = []


class Listener(Api, kw_only=True):
    """A socket that waits for connections, or for datagrams from anyone."""

    protocol: str
    address: str
    port: int


class ClosedPort(NamedTuple):
    port: int
    listeners: list[Listener]
    """The task's own."""


class NodeListeners(Api, kw_only=True):
    """An item of `GET /swarm/listeners`."""

    node: str = ""
    listeners: list[Listener] = []
    """Those of the host's programs, and of its containers that are no tasks."""


class ComposeContainers(Api, kw_only=True):
    """`GET /swarm/stacks/{name}/compose-containers`."""

    nodes: list[str] = []
    """The names of those that have containers of a Compose project with the stack's name."""
    silent: list[str] = []
    """The names of those that have not responded."""


class UrlResponse(Api, kw_only=True):
    """An item of `POST /services/{id}/responses`."""

    url: str
    host: str
    status: int = 0
    error: str = ""
    """Why there is no status."""
    served_by: str = ""
    """The other service that gets this URL's requests."""
    is_maintenance: bool = False
    """The proxy responds with the maintenance page."""
    final_status: int = 0
    """At the end of its redirects. 0 if there is none, or if a protection of the route may have given it."""
    redirect_error: str = ""
    """Why its redirects lead to no page."""
    is_loop: bool = False
    final_service: str = ""
    """The other service of the stack to which its redirects lead."""
    has_failed: bool = False
    """A request has got no response. Some URLs have an error without being requested."""
    task_status: int | None = None
    """Behind an access rule: the result of `/` at one of the tasks, without the proxy."""


class PortResponse(Api, kw_only=True):
    """An item of `POST /services/{id}/port-responses`."""

    port: int
    status: int = 0
    """0 if the program has given no HTTP response."""
    is_timeout: bool = False


class PortRequest(Api, kw_only=True):
    ports: list[int] = []
    """Published ports that are declared as HTTP."""
    is_patient: bool = False
    """They have responded before, so a response that has only become slower is awaited."""
