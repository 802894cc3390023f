"""HAProxy's configuration files, for versions 2.6 and 3.0. Pure.

The configuration has numbered backends that are all alike, and a map from routes to backends. HAProxy can change maps,
servers and certificates while it runs, so a new route needs no new process while an unused backend is left.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping, Sequence
from ipaddress import ip_network
from typing import Final

from api.types.httpproxy import HttpListeners
from worker.engine.networks.httpproxy.desired import Desired

CONFIG: Final = "haproxy.cfg"
ROUTES: Final = "routes.map"
CERTIFICATES: Final = "certificates.list"
CERTIFICATE_DIRECTORY: Final = "certificates"
ADMIN_SOCKET: Final = "admin.sock"
PID_FILE: Final = "haproxy.pid"
CHROOT: Final = "empty"

KEEP_ALIVE_S: Final = 75
"""Longer than the 60 s of common load balancers, so that they close an idle connection first."""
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
  ssl-default-bind-options ssl-min-ver TLSv1.2 no-tls-tickets
  ssl-default-bind-ciphers ECDHE+AESGCM:ECDHE+CHACHA20

defaults
  mode http
  balance roundrobin
  timeout connect 1s
  timeout http-request 30s
  timeout http-keep-alive {keep_alive_s}s
  timeout client 10m
  timeout server 10m
  timeout tunnel 1h
  timeout client-fin 30s
  retries 3
  retry-on conn-failure empty-response
  option redispatch 1
  option idle-close-on-response
  option srvtcpka
  srvtcpka-idle 5s
  srvtcpka-intvl 2s
  srvtcpka-cnt 4

frontend web
{binds}
  acl valid_host req.fhdr(host) -m reg '^[A-Za-z0-9._-]+(:[0-9]+)?$'
  acl routed var(txn.route) -m found
  acl challenge var(txn.route),field(3,|) -m str challenge
  acl token path -m reg '^/\.well-known/acme-challenge/[A-Za-z0-9_-]+$'
  acl needs_tls var(txn.route),field(3,|) -m str tls
  acl sticky var(txn.route),field(4,|) -m beg /
  acl same_task srv_name,strcmp(txn.task) eq 0
  acl forwarded req.hdr(x-forwarded-for) -m found
  acl trusted {trusted}

  http-request set-var(txn.host) req.fhdr(host),field(1,:),lower,rtrim(.)
  http-request set-var-fmt(req.key) %[var(txn.host)]%[path]/
  http-request set-var(txn.route) var(req.key),map_beg({routes}) if valid_host
  http-request set-var-fmt(req.key) *.%[var(txn.host),field(2,.,0)]%[path]/ if !routed
  http-request set-var(txn.route) var(req.key),map_beg({routes}) if !routed valid_host
  http-request return status 200 content-type text/plain lf-string {key_authorization} if challenge token
  http-request return status 404 content-type text/plain string "no route for this host and path\n" if !routed
  http-request return status 404 if challenge
  http-request redirect code 308 location https://%[var(txn.host)]{https_port}%[pathq] if !{{ ssl_fc }} needs_tls

  http-request del-header '^(forwarded$|x[-_]forwarded[-_]|x[-_]real[-_]ip$)' -m reg if !trusted
  http-request set-header X-Forwarded-For "%[req.fhdr(x-forwarded-for)], %[src]" if forwarded
{forwarded}

  http-request set-var(txn.task) 'req.fhdr(cookie),regsub("^.*?shoal_task=([0-9a-f]+).*$","\1")' if sticky
  http-response add-header Set-Cookie "{cookie}; Secure" if sticky !same_task {{ ssl_fc }}
  http-response add-header Set-Cookie "{cookie}" if sticky !same_task !{{ ssl_fc }}
  use_backend %[var(txn.route),field(1,|)]
"""
_FORWARDED: Final = {
    "X-Forwarded-For": "%[src]",
    "X-Real-IP": "%[src]",
    "X-Forwarded-Proto": "%[ssl_fc,iif(https,http)]",
    "X-Forwarded-Host": "%[req.fhdr(host)]",
    "X-Forwarded-Port": "%[dst_port]",
}
_BACKEND: Final = """
backend {name}
  http-request disable-l7-retry unless METH_GET || METH_OPTIONS
  use-server %[var(txn.task)] if {{ var(txn.task) -m found }}
"""


def backend_names(services: int) -> list[str]:
    """The backends of a new process."""
    return [f"b{number}" for number in range(services + max(SPARE_BACKENDS, services // 2))]


def signature(listeners: HttpListeners, *facts: object) -> str:
    """Changes with everything that a running process cannot change."""
    text = repr((_frontend(listeners, (), (), "", 0, 0), _BACKEND, listeners, facts))
    return hashlib.sha256(text.encode()).hexdigest()[:16]


def certificate_file(certificate_id: str) -> str:
    return f"{CERTIFICATE_DIRECTORY}/{certificate_id}.pem"


def map_entries(desired: Desired, backends: Mapping[str, str]) -> dict[str, str]:
    """The route map, without the services that have no backend in `backends`. A value is
    `BACKEND|SERVICE|tls or plain|COOKIE PATH`, or `-|THUMBPRINT|challenge|-`."""
    entries = {key: f"-|{thumbprint}|challenge|-" for key, thumbprint in desired.challenges.items()}
    for key, route in desired.routes.items():
        if backend := backends.get(route.service_id):
            entries[key] = f"{backend}|{route.service_id}|{'tls' if route.tls else 'plain'}|{route.cookie_path or '-'}"
    return entries


def backends_in(entries: Mapping[str, str]) -> dict[str, str]:
    """The backend of each service in a route map."""
    fields = (value.split("|") for value in entries.values())
    return {service_id: backend for backend, service_id, *_ in fields if backend != "-"}


def files(
    desired: Desired,
    listeners: HttpListeners,
    *,
    http_fds: Sequence[int],
    https_fds: Sequence[int],
    description: str,
    user: int,
    connections: int,
) -> dict[str, str]:
    """The files of a new process, by name. `description` is returned by the process's `show info`."""
    names = backend_names(len(desired.servers))
    backends = dict(zip(desired.servers, names, strict=False))
    servers = {backends[service_id]: each for service_id, each in desired.servers.items()}
    parts = [_frontend(listeners, http_fds, https_fds, description, user, connections)]
    for name in names:
        parts.append(_BACKEND.format(name=name))
        parts += (f"  server {server} {target}\n" for server, target in servers.get(name, {}).items())
    return {
        CONFIG: "".join(parts),
        ROUTES: "".join(f"{key} {value}\n" for key, value in map_entries(desired, backends).items()),
        CERTIFICATES: "".join(f"{certificate_file(each)} {host}\n" for each, host in desired.certificates.items()),
    }


def _frontend(
    listeners: HttpListeners,
    http_fds: Sequence[int],
    https_fds: Sequence[int],
    description: str,
    user: int,
    connections: int,
) -> str:
    binds = [f"  bind fd@{fd}" for fd in http_fds]
    binds += [f"  bind fd@{fd} ssl strict-sni crt-list {CERTIFICATES} alpn h2,http/1.1" for fd in https_fds]
    subnets = [ip_network(each) for each in listeners.trusted_proxies]
    trusted = " ".join(f"{type(each.network_address)(int(each.network_address))}/{each.prefixlen}" for each in subnets)
    return _TEMPLATE.format(
        description=description,
        user=user,
        chroot=CHROOT,
        connections=connections,
        admin_socket=ADMIN_SOCKET,
        keep_alive_s=KEEP_ALIVE_S,
        binds="\n".join(binds),
        trusted=f"src {trusted}" if trusted else "always_false",
        routes=ROUTES,
        key_authorization="%[path,field(4,/)].%[var(txn.route),field(2,|)]",
        https_port="" if listeners.https_port == 443 else f":{listeners.https_port}",
        forwarded="\n".join(
            f"  http-request add-header {name} {value} unless {{ req.hdr({name}) -m found }}"
            for name, value in _FORWARDED.items()
        ),
        cookie="shoal_task=%[srv_name]; Path=%[var(txn.route),field(4,|)]; HttpOnly; SameSite=Lax",
    )
