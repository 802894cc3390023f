"""Messages between the web UI's server and its backend. Each request of a browser has a connection of its own.

The server sends an `ApiRequest`. The backend answers with a `Head`, and the pieces of the response's body; an empty
piece is its end. For a terminal, both sides send pieces, which are the messages of the browser's websocket.
"""

import msgspec


class Key(msgspec.Struct, tag="Key"):
    """Open a session. The response's body is the session's secret."""

    key: str


class SessionInfo(msgspec.Struct, tag="About"):
    """What the web UI needs to know of its session."""


class Feed(msgspec.Struct, tag="Feed"):
    """See `feed.py`."""


class Call(msgspec.Struct, tag="Call"):
    """A request to the daemon's API."""

    method: str
    path: str
    """Without the API version and the leading slash."""
    query: str
    """As the browser has encoded it."""
    body: bytes


class ReadStack(msgspec.Struct, tag="ReadStack"):
    """The compose file of a stack."""

    name: str


class ChangeStack(msgspec.Struct, tag="ChangeStack"):
    """`verb`: deploy, stop, start or remove; plan, plan-stop or plan-remove. `with_digest`: the response to plan is a
    `Plan`, not only its lines. `confirmed`: for deploy, `Plan.digest`. `services`: for stop and remove,
    `ServicesPlan.services`. `starts`: for plan and deploy, a stopped stack is started with the file."""

    name: str
    verb: str
    file: str
    with_digest: bool = False
    confirmed: str | None = None
    services: list[str] | None = None
    starts: bool = False


class ReadRevision(msgspec.Struct, tag="ReadRevision"):
    """What a deployment of a stack has changed. The `number` `present` stands for the changes by hand since, and
    `rejected` for the last deployments whose services were rolled back."""

    name: str
    number: str


class RollBack(msgspec.Struct, tag="RollBack"):
    """`revision`: 0 lets `shoal rollback` choose. `confirmed`: `Plan.digest`, or None to ask for that plan."""

    name: str
    revision: int
    confirmed: str | None


class PlanDrain(msgspec.Struct, tag="PlanDrain"):
    """What a drain of a node would stop."""

    node_id: str


class Terminal(msgspec.Struct, tag="Terminal"):
    """`path`: `containers/ID` or `tasks/ID`; `size`: as `100x24`, or empty."""

    place: str
    size: str


StackRequest = ReadStack | ChangeStack | ReadRevision | RollBack
What = Key | SessionInfo | Feed | Call | StackRequest | PlanDrain | Terminal


class ApiRequest(msgspec.Struct):
    """A request of a browser."""

    what: What
    secret: str
    """The session's, from the browser's cookie."""
    host: str
    """The web UI's address as the browser uses it."""
    peer: str
    """The browser's address."""
    user: str = ""
    """The name in the browser's client certificate, if it has one."""
    is_reader: bool = False
    """That certificate is a reader's."""


class Head(msgspec.Struct):
    """The begin of a response."""

    status: int = 200
    kind: str = "application/json"
    error: str = ""
    """Why the request failed. Then there is no body."""
