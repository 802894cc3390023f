"""The user for whom the web UI acts, whom its requests name for the audit log, and the role that they get."""

import os
from contextvars import ContextVar
from typing import Final
from urllib.parse import quote

from api.types.access import READER, ROLE_HEADER
from api.types.audit import UI_USER_HEADER

VARIABLE: Final = "SHOAL_UI_USER"
"""The header's value, for a `shoal deploy` that the web UI starts."""
current: Final[ContextVar[str | None]] = ContextVar("ui_user", default=None)
is_reader: Final[ContextVar[bool]] = ContextVar("ui_reader", default=False)


def user_headers() -> dict[str, str]:
    """Empty outside the web UI."""
    user = current.get()
    value = os.environ.get(VARIABLE) if user is None else quote(user[:256], safe="", errors="replace")
    headers = {} if value is None else {UI_USER_HEADER: value}
    if is_reader.get():
        headers[ROLE_HEADER] = READER
    return headers
