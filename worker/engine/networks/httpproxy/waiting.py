"""How HAProxy lets requests wait while their route holds (`holds.py`). Pure.

The route's entry in the map gets a mark, which sends its requests on a detour. Other requests pay only for the test of
that mark:

    frontend web -> a waiting backend -> frontend resumed, of the newest process -> the route's backend

A waiting backend applies the route's checks, so a refused client does not wait. Then a Lua action sleeps until the
entry changes in any way. The request is routed afresh, and so passes the rules of the version that serves it, or waits
again. Its body stays unread meanwhile, apart from one buffer.

A replaced process passes its requests on at once, because no daemon may tell it when a task returns. A header says how
long a request has waited so far.

`option abortonclose` ends a request whose client has left. The other backends turn it off: there it would cancel the
ordinary requests of clients that close their half of the connection early. HAProxy 2.6 watches a client of HTTP/1 only
if the frontend has the option too. Later versions do so only once they connect to a server. So a request first tries
the server `pause`, a closed port, and HAProxy notices the client's absence in the pause before the next try.

After a crash, requests still go to the dead task until the node learns of it. They are in the route's backend by then,
and try to connect for 3 s. So that backend gets the server `retry`, which leads to the frontend `resumed` too. It is
enabled only while the route has the mark: otherwise a request would go round in a circle.
"""

import re
from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from api.types.httpproxy import WAIT_S
from api.types.readiness import USER_AGENT
from api.types.usage import HELD_S, HeldRequests

REQUESTS_MAX: Final = 1000
"""Of one route, in one process."""
POLL_MS: Final = 100
BACKEND: Final = "waiting"
"""For the routes without rules. Each other route has a waiting backend of its own, whose name begins like this."""
FILE: Final = "waiting.lua"
GLOBAL: Final = f"  lua-load {FILE}"
COMMAND: Final = "show waits"
MARK: Final = "|holds"
RETRY: Final = "retry"
RESUME: Final = "resume"
RESUME_H2: Final = "resume-h2"
PAUSE: Final = "pause"
SERVERS: Final = (RESUME, RESUME_H2, PAUSE)
"""Of a waiting backend."""
PASS_ON: Final = 0
"""In place of the end of a hold."""

DETOUR_RULE: Final = f"  use_backend %[var(txn.route),field(8,|)] if {{ var(txn.route) -m end {MARK} }}"

# HAProxy continues with the next rule if it ends a Lua action, so only the action itself removes the reason.
# Connections are used as in the backend `once`, except that gRPC needs HTTP/2. `timeout connect` is also the pause.
_BACKEND: Final = rf"""
backend {{name}}
{{checks}}
  acl refused var(txn.reason) -m found
  http-request set-var(txn.reason) str(wait-limit) if {{{{ {{count}} gt {{limit}} }}}}
  http-request set-var(txn.reason) str(no-task) if {{{{ var(txn.agent) -m str {USER_AGENT} }}}}
  http-request lua.wait unless refused
  http-request lua.count_wait refused if refused
  http-request deny deny_status 503 if refused
  http-request set-header X-Shoal-Waited %[var(txn.waited,0)]
  http-response set-log-level silent
  option http-server-close
  http-reuse never
  retry-on conn-failure
  timeout connect 50ms
  retries 60
  use-server {RESUME_H2} if {{{{ req.fhdr(content-type) -m reg '^application/grpc($|[+;])' }}}}
  use-server {PAUSE} if TRUE
  server {RESUME} unix@/waited.sock
  server {RESUME_H2} unix@/waited.sock proto h2 weight 0
  server {PAUSE} 127.0.0.1:1 weight 0
"""
_COUNT_BY_POOL: Final = """\
  stick-table type string len 200 size 100k expire 10s store conn_cur
  http-request track-sc1 var(txn.route),field(2,|)"""

# A request from the server `retry` has the headers of its client, and may have lost its prefix.
# Only the first `track-sc0` applies. So the rate limit, which each request has passed, does not refuse them as a burst.
# A request that crashes every task must not be held and sent again without end.
# The burst must leave no idle connections: HAProxy needs seconds to close many, and a POST fails if the task is first.
_FRONTEND: Final = """
frontend resumed
  bind unix@{chroot}/waited.sock name waited uid {user} mode 600
  bind unix@{chroot}/retried.sock name retried uid {user} mode 600
  bind unix@{chroot}/stripped.sock name stripped uid {user} mode 600
  option http-server-close
  http-request set-var(txn.waited_before) req.hdr_val(x-shoal-waited) if {{ so_name -m str waited }}
  http-request set-var(txn.waited) var(txn.waited_before)
  http-request del-header x-shoal-waited
  acl stripped so_name -m str stripped
  http-request set-path %[req.fhdr(x-forwarded-prefix)]%[path] if stripped
  http-request del-header x-forwarded-prefix if stripped
{find_route}
{check_route}
  http-request track-sc0 str(-) table {backend}
  http-request disable-l7-retry
  http-request lua.count_wait resumed unless {{ var(txn.route) -m end {mark} }}
{use_route}
"""

_SCRIPT: Final = r"""
local routes, counts = Map.new(ROUTES, Map._beg), {}

local function now_ms()
  local now = core.now()
  return now.sec * 1000 + now.usec // 1000
end

local function is_stopping(txn)
  local stopping = txn.f:stopping()  -- a number or a boolean, by HAProxy's version
  return stopping == 1 or stopping == true
end

core.register_action("wait", {"http-req"}, function(txn)
  txn:set_var("txn.reason", "left")
  local route, waited_ms = txn:get_var("txn.route"), txn:get_var("txn.waited") or 0
  local key, end_s = route:match("([^|]+)|(%d+)|[^|]+$")
  local began_ms = now_ms() - waited_ms
  while tonumber(end_s) ~= PASS_ON and routes:lookup(key) == route and not is_stopping(txn) do
    if waited_ms >= WAIT_MS or os.time() >= tonumber(end_s) then
      txn:set_var("txn.reason", "no-task")
      return
    end
    core.msleep(POLL_MS)
    waited_ms = now_ms() - began_ms
    txn:set_var("txn.waited", waited_ms)
  end
  txn:unset_var("txn.reason")
end)

core.register_action("count_wait", {"http-req"}, function(txn, outcome)
  local service_id, waited_ms = txn:get_var("txn.route"):match("|([^.|]*)"), txn:get_var("txn.waited") or 0
  local count = counts[service_id] or {refused = 0, total_ms = 0}
  counts[service_id] = count
  if outcome == "refused" then count.refused = count.refused + 1 end
  if waited_ms > 0 then
    local step = 1
    while step < #STEPS_S and waited_ms > STEPS_S[step] * 1000 do step = step + 1 end
    count[step], count.total_ms = (count[step] or 0) + 1, count.total_ms + waited_ms
  end
end, 1)

core.register_cli(COMMAND, "the requests that have waited", function(applet)
  local lines = {}
  for service_id, count in pairs(counts) do
    local words = {service_id, count.refused, count.total_ms}
    for step = 1, #STEPS_S do words[#words + 1] = count[step] or 0 end
    lines[#lines + 1] = table.concat(words, " ") .. "\n"
  end
  applet:send(table.concat(lines))
end)
"""
_COUNTS: Final = re.compile(r"^(\S+)((?: \d+){3,})$", re.MULTILINE)


class Hold(NamedTuple):
    """Of a pool."""

    end_s: int
    retry_target: str
    """The address and options of its server `retry`."""


def make_hold(end_s: int, *, strips_prefix: bool, h2c: bool) -> Hold:
    socket = "stripped" if strips_prefix else "retried"
    return Hold(end_s, f"unix@/{socket}.sock backup" + (" proto h2" if h2c else ""))


def backend_with_checks(pool: str) -> str:
    return f"{BACKEND}-{pool}"


def render_script(routes: str) -> str:
    """`routes`: the name of the route map."""
    constants = {
        "ROUTES": f'"{routes}"',
        "COMMAND": "{" + ", ".join(f'"{word}"' for word in COMMAND.split()) + "}",
        "STEPS_S": "{" + ", ".join(map(str, HELD_S)) + "}",
        "WAIT_MS": WAIT_S * 1000,
        "POLL_MS": POLL_MS,
        "PASS_ON": PASS_ON,
    }
    return "".join(f"local {name} = {value}\n" for name, value in constants.items()) + _SCRIPT


def render_frontend(*, chroot: str, user: int, find_route: str, check_route: str, use_route: str) -> str:
    return _FRONTEND.format(
        chroot=chroot,
        user=user,
        backend=BACKEND,
        mark=MARK,
        find_route=find_route,
        check_route=check_route,
        use_route=use_route,
    )


def render_backends(checks: Mapping[str, str], client_connections: int) -> str:
    """`checks`: by pool, for those with rules. A route leaves most connections to the others, also on a host that
    allows few open files."""
    limit = min(REQUESTS_MAX, client_connections // 4)
    backends = [(BACKEND, _COUNT_BY_POOL, "sc1_conn_cur")]
    backends += [(backend_with_checks(pool), text, "be_conn") for pool, text in checks.items()]
    return "".join(_BACKEND.format(name=name, checks=text, count=count, limit=limit) for name, text, count in backends)


def render_mark(backend: str, key: str, end_s: int) -> str:
    """The end of a route's value in the map. The action finds the entry again by `key`."""
    return f"|{backend}|{key}|{end_s}{MARK}"


def parse_marks(values: Iterable[str]) -> dict[str, int]:
    """Returns the end of each pool's hold in a route map."""
    fields = (value.split("|") for value in values if value.endswith(MARK))
    return {pool: int(end_s) for _, pool, *_, end_s, _ in fields}


def parse_counts(output: str) -> dict[str, HeldRequests]:
    """`output`: of `COMMAND`. Returns the counts by service ID."""
    counts = {}
    for service_id, numbers in _COUNTS.findall(output):
        refused, total_ms, *by_wait = map(int, numbers.split())
        counts[service_id] = HeldRequests(
            by_wait=dict(zip(HELD_S, by_wait, strict=False)), total_ms=total_ms, refused=refused
        )
    return counts
