"""Announces the expiry of client certificates. Pure."""

from collections.abc import Iterator
from typing import Final

from api.types.access import ApiClient
from api.types.overview import Problem
from base.clock import NS, rfc3339nano
from manager.spec.checks import as_warning, swarm_problem
from manager.store.view import View

NOTICE_NS: Final = 30 * 24 * 3600 * NS


def expiry_problems(view: View, now: int) -> Iterator[Problem]:
    for client in view.all(ApiClient):
        if client.suspended_expiry or client.expires_at - now > NOTICE_NS:
            continue
        verb = "expired" if client.expires_at <= now else "expires"
        problem = swarm_problem(
            "client-certificate",
            f"the client certificate {client.id} {verb} on {rfc3339nano(client.expires_at)[:10]}",
            hint=f"issue another with shoal access add NAME, and then run shoal access revoke {client.id}",
            part=client.id,
        )
        # A certificate for a few days is meant to end, so it causes no alert.
        is_temporary = client.expires_at - client.meta.created_at <= NOTICE_NS
        yield as_warning(problem) if is_temporary else problem
