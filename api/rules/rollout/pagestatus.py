"""Which responses of a page count as errors, and for how long they are tolerated. Pure.

The verdict of a deployment and the check of a new task before it gets traffic both use these rules.
"""

from http import HTTPStatus
from typing import Final

from api.types.readiness import NO_RESPONSE

ERROR_S: Final = 20.0
"""How long a program may respond with an error of its own, as it may until it has reconnected to its database."""
NO_CONNECTION_S: Final = 60.0
"""How long an address may give no connection. A program may open its ports one after another."""
TRIES: Final = 3
"""One bad response proves nothing, so a page counts as broken only after so many in a row."""
QUICK_TRIES: Final = 10
"""So many 500s in a row end the tolerance, if nothing in the deployment can still be starting."""
QUICK_RETRY_S: Final = 0.5
LOOP: Final = -1
"""In place of a status: the page's redirects do not end."""
_TURNED_AWAY: Final = (HTTPStatus.UNAUTHORIZED, HTTPStatus.TOO_MANY_REQUESTS)
"""A new login or rate limit turns the check away, but not the site's users."""
_FROM_A_PROXY: Final = (HTTPStatus.BAD_GATEWAY, HTTPStatus.SERVICE_UNAVAILABLE, HTTPStatus.GATEWAY_TIMEOUT)


def is_server_error(status: int) -> bool:
    """Also for `NO_RESPONSE` and `LOOP`."""
    return not 0 < status < HTTPStatus.INTERNAL_SERVER_ERROR


def is_broken_page(status: int) -> bool:
    """For an address that has given less than 400 before."""
    return status >= HTTPStatus.BAD_REQUEST and status not in _TURNED_AWAY


def is_from_program(status: int) -> bool:
    """For an error. The others say that a proxy has not reached the program."""
    return bool(status) and status not in _FROM_A_PROXY


def tolerance_s(status: int) -> float:
    return ERROR_S if is_from_program(status) else NO_CONNECTION_S


def describe_status(code: int) -> str:
    try:
        return f"{code} {HTTPStatus(code).phrase}"
    except ValueError:
        return str(code)


def describe_page(status: int) -> str:
    """For the status at the end of a page's redirects."""
    if status == LOOP:
        return "a redirect loop"
    return "no response" if status == NO_RESPONSE else describe_status(status)
