"""HAProxy's configuration files, for version 2.6 and later. Pure.

The configuration has numbered backends that are all alike, and a map from routes to backends. HAProxy can change maps,
servers and certificates while it runs, so a new route needs no new process while an unused backend is left.
A route with rules (`policy.py`) has a backend of its own, which does need a new process.

When a task closes a connection without a response, HAProxy tells the client that the request was not processed, and
clients repeat it. It responds with 502 only if the request was the first on a client's HTTP/1 connection (2.6), or the
first on the connection to the task (3.0). So requests that are not safe to repeat pass the backend `once` and a second
frontend, over a new connection: then one of the two frontends responds with 502. gRPC calls bypass it, because HTTP/1
would lose their errors and cancellations.

The socket of `once` belongs to the newest process. A process also sends there the requests of routes for which it has
no backend, so that a replaced process never serves a route with outdated rules.

From version 3.3 on, a frontend and a backend must not have the same name.

While a service runs two versions, requests for its static files pass another inner frontend (`secondtry.py`). So do
requests that wait while their route has no task (`waiting.py`).

A request is logged by the last frontend that it passes, which knows its task. HAProxy 3.0 skips that if the task closes
a reused connection, so the first frontend logs each request that gets no response from the second.

HAProxy 2.6.12 gives a server that is added at run time no connection pool, so each server gets the pool's options. They
close idle connections before a task does, because a POST on a connection that the task is closing cannot be repeated.
"""

import hashlib
import sys
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from ipaddress import ip_network
from typing import Final

from api.rules.labels.httplabels import HEALTH_PATH
from api.types.httpproxy import HttpListeners
from worker.engine.networks.httpproxy import forwardauth, logformat, pages, policy, secondtry, taskerrors, waiting
from worker.engine.networks.httpproxy.desired import Desired

CHECKER_S: Final = 20
"""For this long after a request of the health path, its client counts as a load balancer."""
CONFIG: Final = "haproxy.cfg"
ROUTES: Final = "routes.map"
CUT_OFF_KEY: Final = "~cut-off/"
"""In the route map while the node reaches no other node. No host name matches it."""
CERTIFICATES: Final = "certificates.list"
CERTIFICATE_DIRECTORY: Final = "certificates"
ADMIN_SOCKET: Final = "admin.sock"
PID_FILE: Final = "haproxy.pid"
CHROOT: Final = "empty"
ONCE: Final = "once"
ONCE_SOCKET: Final = "once.sock"
LOG_SOCKET: Final = "log.sock"

OLDEST_VERSION: Final = (2, 6)
BUFFER_BYTES: Final = 76 * 1024
"""All headers of a message must fit into one buffer: 64 KiB, and what HAProxy adds."""
REWRITE_BYTES: Final = 8 * 1024
"""The part of a buffer that stays free for added headers."""
LOG_BUFFER_BYTES: Final = 4 << 20
HEADERS_MAX: Final = 500
UPLOAD_WINDOW_BYTES: Final = 1 << 20
"""What an HTTP/2 client may send in one round trip."""
TRUSTED_HOPS_MAX: Final = 4

KEEP_ALIVE_S: Final = 75
"""Longer than the 60 s of common load balancers, so that they close an idle connection first."""
SERVER_TIMEOUT_S: Final = 600
"""How long a task may send nothing, before or during a response."""
POOL: Final = "pool-max-conn -1 pool-purge-delay 250ms"
"""For every server: HAProxy 2.6.12 reuses no connection to one that is added at run time without these options. A POST
fails if the task closes an idle connection just then, which programs do after 2 s or more. So the proxy is first."""
SPARE_BACKENDS: Final = 128

_TEMPLATE: Final = r"""
global
  description {description}
  uid {user}
  gid {user}
  chroot {chroot}
  maxconn {connections}
  hard-stop-after 24h
  stats socket unix@{admin_socket} mode 600 level admin
  stats timeout 1h
  tune.bufsize {buffer_bytes}
  tune.maxrewrite {rewrite_bytes}
  tune.http.maxhdr {headers_max}
  tune.h2.initial-window-size {upload_window_bytes}
  ssl-default-bind-options ssl-min-ver TLSv1.2 no-tls-tickets
  ssl-default-bind-ciphers ECDHE+AESGCM:ECDHE+CHACHA20
{lua}
{ring}
defaults
  mode http
  balance leastconn
  http-reuse always
  timeout connect 1s
  timeout http-request 30s
  timeout http-keep-alive {keep_alive_s}s
  timeout client 10m
  timeout server {server_timeout_s}s
  timeout tunnel 1h
  timeout client-fin 30s
  retries 3
  retry-on conn-failure empty-response
  option redispatch 1
  option abortonclose
  option idle-close-on-response
  option srvtcpka
  srvtcpka-idle 5s
  srvtcpka-intvl 2s
  srvtcpka-cnt 4

frontend web
  maxconn {client_connections}
{binds}
  http-request set-var(txn.client) src
{find_route}
{log}
{route_acls}
  acl token path -m reg '^/\.well-known/acme-challenge/[A-Za-z0-9_-]+$'
  acl grpc req.fhdr(content-type) -m reg '^application/grpc($|[+;])'
  acl forwarded req.hdr(x-forwarded-for) -m found
  acl trusted {trusted}
  acl encrypted ssl_fc
  acl encrypted req.hdr(x-forwarded-proto,1) -i -m str https

  acl health path -m str {health_path}

  stick-table type ipv6 size 1k expire {checker_s}s store http_req_cnt,gpt0
  http-request track-sc0 src if health
  acl from_this_host src 127.0.0.0/8 ::1
  http-request track-sc1 url_param(floating),ipmask(32,128) if health from_this_host
  http-request sc-set-gpt0(1) 1 if health from_this_host
  http-request set-log-level silent if health || challenge
  acl strict query -m reg '(^|&)strict($|[=&])'
  acl cut_off str({cut_off_key}),map_beg({routes}) -m found
  acl has_no_task str({cut_off_key}),map_beg({routes}) -m end |no-task
  http-request return status 503 if health cut_off strict || health has_no_task
  http-request return status {health} if health
  http-request return status 200 content-type text/plain lf-string {key_authorization} if challenge token
{check_path}

  http-request del-header '^(forwarded$|x[-_]forwarded[-_]|x[-_]real[-_]ip$)' -m reg if !trusted
{real_ip}
  http-request set-header X-Forwarded-For "%[req.fhdr(x-forwarded-for)], %[src]" if forwarded
{forwarded}
  http-request set-var(txn.client) req.hdr_ip(x-real-ip) if trusted
{check_scheme}

{use_outer_route}

backend once
  no option abortonclose
  http-response set-log-level silent
  option http-server-close
  http-reuse never
  retry-on conn-failure
  timeout connect 10s
  server once unix@/{once_socket}

frontend once-inner
  bind unix@{chroot}/{once_socket} uid {user} mode 600
{find_inner_route}
{use_route}
{second_try}
{resumed}
{task_errors}"""
_ROUTE_ACLS: Final = f"""\
  acl challenge var(txn.route),field(3,|) -m str challenge
  acl needs_tls var(txn.route),field(3,|) -m str tls
  acl prefixed var(txn.route),field(6,|) -m reg '^/.'
  acl leaves_prefix path -i -m reg '{policy.PARENT_SEGMENT}'
  acl refused var(txn.reason) -m found"""
_CHECK_PATH: Final = r"""
  http-request set-var(txn.reason) str(route) if !routed
  http-request return status 404 content-type text/plain string "no route for this host and path\n" if !routed
  http-request return status 404 if challenge
  http-request set-var(txn.reason) str(path) if prefixed leaves_prefix
  http-request return status 400 content-type text/plain string "the path has a .. segment\n" if refused"""
_CHECK_SCHEME: Final = """
  http-request set-var(txn.reason) str(https) if needs_tls !encrypted
  http-request redirect code 308 location {https_origin}%[pathq] if refused"""
_OUTER_DETOURS: Final = f"  use_backend {ONCE} unless METH_GET || METH_OPTIONS || grpc\n{secondtry.DETOUR_RULE}"
_FIND_INNER_ROUTE: Final = r"""
  http-request set-var(txn.client) req.hdr_ip(x-real-ip)
{find_route}
{log}
  acl pending var(txn.route),field(1,|) -m str once
  http-request set-var(txn.reason) str(pending) if pending
  http-request return status 503 content-type text/plain string "the route is not loaded\n" if pending
  acl encrypted req.hdr(x-forwarded-proto,1) -i -m str https
"""
_RING: Final = f"""
ring access
  format raw
  maxlen {logformat.LINE_BYTES_MAX}
  size {LOG_BUFFER_BYTES}
  timeout connect 5s
  timeout server 24h
  server daemon unix@/{LOG_SOCKET}
"""
_LOG: Final = f"""
  log ring@access len {logformat.LINE_BYTES_MAX} format raw local0
  option dontlognull
  log-format "{logformat.REQUEST}"
  error-log-format "{logformat.CONNECTION}"
  http-request set-log-level silent if {{ var(txn.route),field(7,|) -m str silent }}
"""
_FIND_ROUTE: Final = r"""
  acl valid_host req.fhdr(host) -m reg '^[A-Za-z0-9._-]+(:[0-9]+)?$'
  acl routed var(txn.route) -m found
  acl untidy path -m sub // /./
  acl same_route var(req.tidy_route),strcmp(txn.route) eq 0
  http-request set-var(txn.agent) req.fhdr(user-agent),bytes(0,250)
  http-request set-var(txn.host) req.fhdr(host),field(1,:),lower,rtrim(.)
{literal}
  http-request set-var(req.tidy_path) 'path,regsub("/([.]?/)+","/",g)' if untidy
{tidy}
  http-request set-path %[var(req.tidy_path)] if {{ var(req.tidy_route) -m found }} !same_route
  http-request set-var(txn.route) var(req.tidy_route)
"""
"""The path is changed only if `//` or `/./` hides a prefix. Other paths may be keys of an object store."""
_LOOK_UP: Final = """\
  http-request set-var-fmt(req.key) %[var(txn.host)]%[{path}]/ if valid_host {when}
  http-request set-var({route}) var(req.key),map_beg({routes}) if valid_host {when}
  http-request set-var-fmt(req.key) *.%[var(txn.host),field(2,.,0)]%[{path}]/ if !{{ var({route}) -m found }} {when}
  http-request set-var({route}) var(req.key),map_beg({routes}) if !{{ var({route}) -m found }} valid_host {when}
"""
_USE_ROUTE: Final = r"""
  acl sticky var(txn.route),field(4,|) -m beg /
  acl same_task srv_name,strcmp(txn.task) eq 0
  acl same_task srv_name -m str {retry}
  acl to_task be_name -m reg ^(b[0-9]|rules-)
  http-request set-var-fmt(req.cookies) "%[var(txn.route),field(5,|)]; %[req.fhdr(cookie)]" if sticky
  http-request set-var(txn.task) 'var(req.cookies),regsub("^([^;]+);.*?[; ]\1=([0-9a-f]+).*$","\2")' if {sticky}
  http-request set-var(txn.secure) 'str("; Secure")' if sticky encrypted
  http-response add-header Set-Cookie "{cookie}" if {sticky} to_task !same_task
{mark_pages}
{count_errors}
{wait}
{detours}
  use_backend %[var(txn.route),field(1,|)]
"""
_COOKIE: Final = (
    "%[var(txn.route),field(5,|)]=%[srv_name]; Path=%[var(txn.route),field(4,|)]; HttpOnly; SameSite=Lax"
    "%[var(txn.secure)]"
)
_FORWARDED: Final = {
    "X-Forwarded-For": "%[src]",
    "X-Real-IP": "%[src]",
    "X-Forwarded-Proto": "%[ssl_fc,iif(https,http)]",
    "X-Forwarded-Host": "%[req.fhdr(host)]",
    "X-Forwarded-Port": "%[dst_port]",
}
_BACKEND: Final = """
backend {name}
  no option abortonclose
  http-request disable-l7-retry unless METH_GET || METH_OPTIONS
  use-server %[var(txn.task)] if {{ var(txn.task) -m found }}
"""


def backend_names(pools: int) -> list[str]:
    """The numbered backends of a new process."""
    return [f"b{number}" for number in range(pools + max(SPARE_BACKENDS, pools // 2))]


def is_numbered(backend: str) -> bool:
    return backend[1:].isdecimal()


def with_pool(target: str) -> str:
    """The target's own options come last, and so take precedence."""
    address, *options = target.split()
    return " ".join([address, POOL, *options])


def backend_with_rules(pool: str) -> str:
    return f"rules-{pool}"


def restart_signature(listeners: HttpListeners, *facts: object) -> str:
    """Changes with everything that a running process cannot change."""
    backends = _BACKEND, POOL, waiting.render_backends({"": ""}, sys.maxsize)
    scripts = forwardauth.SCRIPTS, waiting.render_script(ROUTES)
    text = repr((_render_frontend(listeners, (), (), "", 0, 0), backends, scripts, listeners, facts))
    return hashlib.sha256(text.encode()).hexdigest()[:16]


def certificate_file(certificate_id: str) -> str:
    return f"{CERTIFICATE_DIRECTORY}/{certificate_id}.pem"


def map_entries(desired: Desired, backends: Mapping[str, str], holds: Mapping[str, tuple[str, int]]) -> dict[str, str]:
    """The route map. `backends`: by pool. A value is `BACKEND|POOL|tls or plain|COOKIE PATH|COOKIE NAME|PREFIX|log or
    silent`, or `-|THUMBPRINT|challenge|-`. `@SERVICE/` has the backend for forward authentication.
    `secondtry.py` adds a mark to some values, and entries of its own. `holds`, from `place_holds`, mark others."""
    entries = {key: f"-|{thumbprint}|challenge|-" for key, thumbprint in desired.challenges.items()}
    entries |= secondtry.map_entries(desired.second_tries)
    if desired.is_cut_off:
        entries[CUT_OFF_KEY] = "-|no-task" if desired.needs_others else "-|task"
    for key, route in desired.routes.items():
        scheme, prefix, log = "tls" if route.tls else "plain", key[key.index("/") :], "log" if route.log else "silent"
        cookie = route.cookie or ("-", "-")
        entries[key] = "|".join((backends.get(route.pool, ONCE), route.pool, scheme, *cookie, prefix, log))
        if route.pool in desired.mixed_pools:
            entries[key] += secondtry.MARK
        elif route.pool in holds:
            backend, end_s = holds[route.pool]
            entries[key] += waiting.render_mark(backend, key, end_s)
    return entries | {
        f"@{name}/": f"{backends.get(pool, ONCE)}|{pool}" for name, pool in desired.authenticators.items()
    }


def place_holds(desired: Desired, loaded: Container[str], *, is_replaced: bool = False) -> dict[str, tuple[str, int]]:
    """Returns the waiting backend and the end of each pool's hold, for a process with the `loaded` backends."""
    if waiting.BACKEND not in loaded:  # a process of release 0.10.0
        return {}
    holds = {}
    for pool, hold in desired.holds.items():
        backend = waiting.backend_with_checks(pool) if pool in desired.rules else waiting.BACKEND
        if backend in loaded:
            holds[pool] = backend, waiting.PASS_ON if is_replaced else hold.end_s
        else:  # only a newer process can check the request
            holds[pool] = waiting.BACKEND, waiting.PASS_ON
    return holds


def backends_in(entries: Mapping[str, str]) -> dict[str, str]:
    """The backend of each pool in a route map."""
    fields = (value.split("|") for value in entries.values())
    return {pool: backend for backend, pool, *_ in fields if backend not in ("-", ONCE)}


def render_files(
    desired: Desired,
    listeners: HttpListeners,
    *,
    http_fds: Sequence[int],
    https_fds: Sequence[int],
    description: str,
    user: int,
    connections: int,
    departing: bool = False,
) -> dict[str, bytes]:
    """The files of a new process, by name. `description` is returned by the process's `show info`. `connections`
    includes those to the frontend `once`. `departing`: the health path fails."""
    plain = [pool for pool in desired.servers if pool not in desired.rules]
    names = backend_names(len(plain))
    backends = dict(zip(plain, names, strict=False)) | {pool: backend_with_rules(pool) for pool in desired.rules}
    rules = desired.rules.values()
    lua = any(rule.forward_auth for rule in rules)
    parts = [
        _render_frontend(listeners, http_fds, https_fds, description, user, connections, lua=lua, departing=departing)
    ]
    if lua:
        parts.append(forwardauth.FRONTEND.format(chroot=CHROOT, socket=forwardauth.SOCKET, user=user, routes=ROUTES))
    if userlists := sorted({rule.userlist for rule in rules if rule.userlist}):
        parts += (policy.LOGIN_TABLES, *userlists)
    checks = {pool: rule.checks for pool, rule in desired.rules.items()}
    parts.append(waiting.render_backends(checks, _count_client_connections(connections)))
    holds = place_holds(desired, {waiting.BACKEND, *map(waiting.backend_with_checks, checks)})
    for pool, name in backends.items():
        parts += (_BACKEND.format(name=name), desired.rules[pool].text if pool in desired.rules else "")
        parts += (f"  server {server} {with_pool(target)}\n" for server, target in desired.servers[pool].items())
    parts += (_BACKEND.format(name=name) for name in names[len(plain) :])
    return {
        CONFIG: "".join(parts).encode(),
        ROUTES: _render_lines(map_entries(desired, backends, holds).items()),
        CERTIFICATES: _render_lines(
            (certificate_file(certificate_id), host) for certificate_id, host in desired.certificates.items()
        ),
        secondtry.MISSES: b"",
        waiting.FILE: waiting.render_script(ROUTES).encode(),
        **{file: script.encode() for file, script in forwardauth.SCRIPTS.items()},
        **{policy.page_file(rule.page): rule.page for rule in rules if rule.page},
    }


def _count_client_connections(connections: int) -> int:
    return connections * 2 // 3


def _render_lines(pairs: Iterable[tuple[str, str]]) -> bytes:
    return "".join(f"{key} {value}\n" for key, value in pairs).encode()


def _render_frontend(
    listeners: HttpListeners,
    http_fds: Sequence[int],
    https_fds: Sequence[int],
    description: str,
    user: int,
    connections: int,
    *,
    lua: bool = False,
    departing: bool = False,
) -> str:
    binds = [f"  bind fd@{fd}" for fd in http_fds]
    binds += [f"  bind fd@{fd} ssl strict-sni crt-list {CERTIFICATES} alpn h2,http/1.1" for fd in https_fds]
    if balancers := _render_subnets(listeners.proxy_protocol):  # from here on, `src` is the address in their header
        binds.append(f"  tcp-request connection expect-proxy layer4 if {{ src {balancers} }}")
    trusted = _render_subnets(listeners.trusted_proxies)
    find_route = _FIND_ROUTE.format(
        literal=_LOOK_UP.format(route="txn.route", path="path", routes=ROUTES, when=""),
        tidy=_LOOK_UP.format(route="req.tidy_route", path="var(req.tidy_path)", routes=ROUTES, when="untidy"),
    )
    log = _LOG if listeners.access_log else ""
    find_inner_route = _FIND_INNER_ROUTE.format(find_route=find_route, log=log)
    second_try = secondtry.render_frontend(
        chroot=CHROOT,
        user=user,
        routes=ROUTES,
        find_route=find_inner_route,
        use_route=_render_use_route(f"sticky {secondtry.UNLESS_REPEATED}"),
    )
    check_scheme = _CHECK_SCHEME.format(https_origin=listeners.origin("%[var(txn.host)]", tls=True))
    resumed = waiting.render_frontend(
        chroot=CHROOT,
        user=user,
        find_route=find_inner_route,
        check_route=_ROUTE_ACLS + _CHECK_PATH + check_scheme,  # the request may have another route by now
        use_route=_render_use_route("sticky"),
    )
    return _TEMPLATE.format(
        description=description,
        user=user,
        chroot=CHROOT,
        connections=connections,
        admin_socket=ADMIN_SOCKET,
        keep_alive_s=KEEP_ALIVE_S,
        server_timeout_s=SERVER_TIMEOUT_S,
        binds="\n".join(binds),
        trusted=f"src {trusted}" if trusted else "always_false",
        client_connections=_count_client_connections(connections),
        buffer_bytes=BUFFER_BYTES,
        headers_max=HEADERS_MAX,
        upload_window_bytes=UPLOAD_WINDOW_BYTES,
        once_socket=ONCE_SOCKET,
        find_route=find_route,
        find_inner_route=find_inner_route,
        use_route=_render_use_route("sticky"),
        use_outer_route=_render_use_route("sticky", _OUTER_DETOURS),
        second_try=secondtry.BACKEND + second_try,
        resumed=resumed,
        task_errors=taskerrors.BACKEND,
        route_acls=_ROUTE_ACLS,
        check_path=_CHECK_PATH,
        check_scheme=check_scheme,
        health=200 if https_fds and not departing else 503,
        checker_s=CHECKER_S,
        health_path=HEALTH_PATH,
        cut_off_key=CUT_OFF_KEY,
        routes=ROUTES,
        real_ip="\n".join(_real_ip(trusted)) if trusted else "",
        key_authorization="%[path,field(4,/)].%[var(txn.route),field(2,|)]",
        lua=f"{waiting.GLOBAL}\n{forwardauth.GLOBAL if lua else ''}",
        ring=_RING if listeners.access_log else "",
        log=log,
        rewrite_bytes=REWRITE_BYTES,
        forwarded="\n".join(
            f"  http-request add-header {name} {value} unless {{ req.hdr({name}) -m found }}"
            for name, value in _FORWARDED.items()
        ),
    )


def _render_use_route(sticky: str, detours: str = "") -> str:
    """`sticky`: the condition under which the cookie is read and set."""
    return _USE_ROUTE.format(
        sticky=sticky,
        cookie=_COOKIE,
        retry=waiting.RETRY,
        mark_pages=pages.FRONTEND_RULES,
        count_errors=taskerrors.FRONTEND_RULE,
        wait=waiting.DETOUR_RULE,
        detours=detours,
    )


def _render_subnets(texts: Iterable[str]) -> str:
    """Rebuilt from their numbers, because the zone of an IPv6 address may be any text."""
    subnets = map(ip_network, texts)
    return " ".join(
        f"{type(subnet.network_address)(int(subnet.network_address))}/{subnet.prefixlen}" for subnet in subnets
    )


def _real_ip(trusted: str) -> Iterator[str]:
    """The client is the last entry in X-Forwarded-For that is not a trusted proxy. A client can forge the others.
    An entry that is no address counts as 0.0.0.0. `hdr_ip` does not read an IPv6 address in brackets."""
    yield f"  acl behind_proxy var(req.client) -m ip {trusted}"
    yield "  http-request set-var(req.client) src"
    for hop in range(1, TRUSTED_HOPS_MAX + 1):
        entry, address = f"req.hdr(x-forwarded-for,-{hop})", f"req.hdr_ip(x-forwarded-for,-{hop})"
        yield f"  http-request set-var(req.hop) ipv4(0.0.0.0) if behind_proxy {{ {entry} -m found }}"
        yield f"  http-request set-var(req.hop) {entry},field(2,[),field(1,]),ipmask(32,128) if behind_proxy"
        yield f"  http-request set-var(req.hop) {address} if behind_proxy"
        yield "  http-request set-var(req.client) var(req.hop)"
    yield "  http-request del-header '^x[-_]real[-_]ip$' -m reg if forwarded"
    yield "  http-request add-header X-Real-IP %[var(req.client)] if forwarded"
