"""Sessions of the web UI. A key opens one session and is then used up.

The key is part of the link that a user gets. The session's secret is in a cookie that scripts can't read.
"""

import secrets
from collections.abc import Callable

import msgspec

from api.errors import Forbidden

KEY_S = 600.0
"""Lifetime of an unused key."""
IDLE_S = 12 * 3600.0
"""A session ends after so many seconds without a request."""
SESSIONS_MAX = 1000

USED_UP = (
    "This login link has expired or was already used. Get a new one with `shoal open`, or "
    "`shoal open --key` if the daemon serves the web UI."
)


class Grant(msgspec.Struct, frozen=True):
    """What a key gives its session."""

    is_reader: bool = False
    refusal: Callable[[], str] = str
    """Why the client that asked for the key has no access now, such as a revocation. The session then has none."""


UNRESTRICTED = Grant()


class Session(msgspec.Struct):
    """The session of one browser."""

    user: str
    """The user for whom the key was made."""
    name: str
    """Identifies the session in the log, and grants no access."""
    host: str
    """The web UI's address as the browser uses it."""
    seen: float
    grant: Grant


class Sessions:
    """All keys and sessions of a page."""

    def __init__(self, now: Callable[[], float]) -> None:
        """`now`: a monotonic clock, in seconds."""
        self._now = now
        self._keys: dict[str, tuple[str, float, Grant]] = {}
        self._sessions: dict[str, Session] = {}

    def new_key(self, user: str, grant: Grant = UNRESTRICTED) -> str:
        """Make a key that opens one session for this user."""
        now = self._now()
        self._keys = {key: value for key, value in self._keys.items() if now - value[1] < KEY_S}
        key = secrets.token_urlsafe(24)
        self._keys[key] = user, now, grant
        return key

    def open(self, key: str, host: str) -> str:
        """Open a session with an unused key and return the session's secret. Raises Forbidden."""
        if key not in self._keys:
            raise Forbidden(USED_UP)
        user, created_at, grant = self._keys.pop(key)
        now = self._now()
        if now - created_at >= KEY_S:
            raise Forbidden(USED_UP)
        self._sessions = {
            session_secret: session for session_secret, session in self._sessions.items() if now - session.seen < IDLE_S
        }
        while len(self._sessions) >= SESSIONS_MAX:
            del self._sessions[next(iter(self._sessions))]
        secret = secrets.token_urlsafe(32)
        self._sessions[secret] = Session(user, secrets.token_hex(3), host, now, grant)
        return secret

    def find(self, secret: str, host: str) -> Session | None:
        """The session with this secret, if it was opened on this address."""
        session = self._sessions.get(secret)
        if session is None or session.host != host or self._now() - session.seen >= IDLE_S:
            return None
        session.seen = self._now()
        return session
