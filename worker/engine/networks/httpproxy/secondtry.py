"""While a service runs two versions, a static file that one lacks is tried once on the other version. Pure.

A miss is a 404, or a 200 with HTML: a single-page app sends its page for every unknown path, and no such file is HTML.

HAProxy repeats a request only within one backend, and by the same rules as after a failed connection. So these requests
take a detour, which leaves the balancing and the retries of their route's backend as they are:

    frontend web -> backend static -> frontend static-inner, by the first socket -> the route's backend
                        after a miss: frontend static-inner, by the second socket -> the route's backend

Both tries pass the rules of the route. The first one notes the task that lacked the file, and the route map names a
task of another version for it. So only the route map changes during an update, and no new process is needed.

Only the inner frontend knows whether a miss may be repeated. It asks for the second try by changing the status to 425,
"Too Early", which by its definition allows a repetition. No client sees that status in place of the task's.

The note is a map entry under a random ID of the request. A client that leaves between the tries leaves its note, so the
node empties a map of more than 1,000 at its next check. A task without traffic is a further server with the option
`backup`, under another name than the one in sticky cookies. A stick table counts the second tries, and the node
subtracts them from the backend's counters.
"""

from collections.abc import Mapping
from typing import Final

from api.rules.labels.staticfiles import EXTENSIONS

NAME: Final = "static"
"""Of the backend, and of its table, which counts the second tries in each route's backend."""
FIRST: Final = "first"
SECOND: Final = "second"
"""The names of each try's server in the backend, and of its socket in the frontend."""
MISSES: Final = "misses.map"
"""From the first try to the second: the server that lacked the file, by the ID of the request."""
MISSES_MAX: Final = 1000
"""A client that leaves between the two tries leaves an entry. The node empties a map that has more."""
MARK: Final = "|versions"
"""Ends the value of a route whose service runs several versions."""
NO_TRAFFIC: Final = "backup"
"""For a server that only gets second tries. Not `weight 0`: with `leastconn`, HAProxy 2.6 and 3.0 balance over such an
added server after its first request, and crash once it has been deleted."""

DETOUR_RULE: Final = (
    f"  use_backend {NAME} if {{ var(txn.route) -m end {MARK} }} METH_GET {{ path -i -m end {' '.join(EXTENSIONS)} }}"
)

_IS_PAGE: Final = "{ status 200 } { res.fhdr(content-type) -i -m beg text/html }"

# A retry goes to the only server with a weight. The header is set, so a client cannot choose it.
# If HAProxy could not keep the request for a retry, the client gets the miss, which the inner frontend has not logged.
# A CDN would keep a miss for minutes or hours, long after the update has ended.
BACKEND: Final = f"""
backend {NAME}
  stick-table type string len 200 size 100k store http_req_cnt
  no option abortonclose
  http-request set-header X-Shoal-Request %[uuid]
  acl not_repeated res.hdr(x-shoal-missed) -m found
  http-response set-log-level silent unless not_repeated
  http-response set-status 404 if not_repeated
  http-response set-status 200 if {{ res.hdr(x-shoal-missed) -m str 200 }}
  http-response del-header x-shoal-missed
  http-response set-header Cache-Control no-store if {{ status 404 }} || {_IS_PAGE}
  option http-server-close
  http-reuse never
  retries 1
  retry-on conn-failure 425
  timeout connect 10s
  use-server {FIRST} if TRUE
  server {FIRST} unix@/{FIRST}.sock weight 0
  server {SECOND} unix@/{SECOND}.sock
"""

# HAProxy cannot repeat a request whose body is still arriving. Here each body has one of the two headers of HTTP/1.
# A second try would lose a cookie from forward authentication, and ask again with the one that it has replaced.
# A refusal by that service passes no `http-response` rule, so it is never repeated.
# A browser that opens a real page, such as `/packages/chart.js`, asks for HTML. The other version may lack that page.
_FRONTEND: Final = """
frontend {name}-inner
  bind unix@{chroot}/{first}.sock name {first} uid {user} mode 600
  bind unix@{chroot}/{second}.sock name {second} uid {user} mode 600
{find_route}
  acl first_try so_name -m str {first}
  acl repeated var(txn.missed_by) -m found
  http-request set-var(txn.request) req.fhdr(x-shoal-request)
  http-request del-header x-shoal-request
  http-request set-var(txn.missed_by) var(txn.request),map({misses}) if !first_try
  http-request del-map({misses}) %[var(txn.request)] if repeated
  acl has_body req.hdr_val(content-length) gt 0
  acl has_body req.hdr(transfer-encoding) -m found
  acl has_new_cookie var(txn.auth_cookie1) -m found
  acl wants_page var(txn.wants_page) -m bool
  acl missed var(res.missed) -m bool
  http-request set-var(txn.may_repeat) bool(true) if first_try !has_body
  http-request set-var(txn.wants_page) bool(true) if {{ req.fhdr(accept) -i -m beg text/html }}
  http-response set-var(res.missed) var(txn.may_repeat) if {{ status 404 }} !has_new_cookie
  http-response set-var(res.missed) var(txn.may_repeat) if {is_page} !wants_page !has_new_cookie
  http-response set-map({misses}) %[var(txn.request)] %[srv_name] if missed
  http-response set-log-level silent if missed
  http-response set-header X-Shoal-Missed %[status] if missed
  http-response set-status 425 if missed
{count_rule}
  http-request set-var-fmt(req.key) ~%[var(txn.missed_by)]/ if repeated
  http-request set-var(txn.task) var(req.key),map_beg({routes}),field(2,|) if repeated
{use_route}
"""
_COUNT_RULE: Final = f"  http-request track-sc0 var(txn.route),field(1,|) table {NAME} if repeated"
"""Only the first `track-sc0` of a request applies. So a rate limit, which the first try has passed, skips this one."""
UNLESS_REPEATED: Final = "!repeated"
"""For the rules of sticky sessions: a second try neither follows the cookie nor changes it."""


def render_frontend(*, chroot: str, user: int, routes: str, find_route: str, use_route: str) -> str:
    """`find_route` and `use_route`: the rules that all inner frontends have."""
    return _FRONTEND.format(
        name=NAME,
        first=FIRST,
        second=SECOND,
        chroot=chroot,
        user=user,
        routes=routes,
        misses=MISSES,
        is_page=_IS_PAGE,
        count_rule=_COUNT_RULE,
        find_route=find_route,
        use_route=use_route,
    )


def pair_servers(versions: Mapping[str, int], reachable: Mapping[str, int]) -> dict[str, str]:
    """Returns the server of the second try, by that of the first. Empty unless several versions are reachable.

    Args:
        versions: by server name; a higher number is a newer version. A server that has just lost its traffic is among
            them, because it still finishes its requests.
        reachable: those of them that take requests.
    """
    by_version: dict[int, list[str]] = {}
    for server, version in reachable.items():
        by_version.setdefault(version, []).append(server)
    if len(by_version) < 2:
        return {}
    pairs = {}
    for position, (server, version) in enumerate(versions.items()):
        # With three versions, the one with the most tasks has served the most pages. A canary asks that one.
        _, chosen = max((len(servers), other) for other, servers in by_version.items() if other != version)
        others = by_version[chosen]
        pairs[server] = others[position % len(others)]
    return pairs


def map_entries(pairs: Mapping[str, str]) -> dict[str, str]:
    """For the route map. No host name matches these keys."""
    return {f"~{first}/": f"-|{second}" for first, second in pairs.items()}
