"""Each row is a stack, a change to it, and what its owner and its visitors must see."""

from dataclasses import dataclass, field

from tests.site.usual.services import (
    ASSETS,
    BUILD,
    CHECK,
    COLLECT,
    DECLARED_PORT,
    FASTCGI,
    KEEP_ALIVE,
    POOL,
    PORT_80,
    PORT_8000,
    PORT_CHECK,
    PROXY,
    ROUTE,
    SHARED_FILES,
    SINGLE_PAGE,
    START_FIRST,
    TWO,
    behind_nginx,
    database,
    django,
    env,
    label,
    nginx,
    node,
    php,
    program,
    worker,
)

ALLOW = "--allow-broken-addresses"
OUTAGE = "_app is down meanwhile, because its update order is stop-first"
PASSWORD = label("http.basic-auth", "secret:users")
UNCHANGED = env(VERSION=1)
GIVES_500 = {"app": env(STATUS=500)}
CRASHED = "a task of the new version has crashed"
LOOPBACK = {"app": env(BIND="127.0.0.1")}


@dataclass(frozen=True)
class Row:
    services: dict
    change: dict = field(default_factory=dict)
    """Merged into the services for the update."""
    prints: tuple = ()
    flags: tuple = ()
    has_scripts: bool = False
    """The visitor also loads the script of each page's version."""
    posts: bool = True
    path: str = "/"
    removes: tuple = ()
    """The services that the update's file lacks."""
    versions: dict = field(default_factory=dict)
    """By service, its version at the end."""


def app(*parts, **options):
    return {"app": django(*parts, **options)}


def pooled(server):
    """nginx does not repeat a POST if the old task closes an idle connection just then."""
    return Row(behind_nginx(server, ROUTE, locations=KEEP_ALIVE, upstream=POOL), posts=False)


def single_page(locations, *parts):
    return Row({"web": nginx(locations, ROUTE, TWO, *parts, before=BUILD)}, has_scripts=True, posts=False)


def collected(*parts, prints=()):
    server = django(SHARED_FILES, *parts, before=COLLECT)
    services = behind_nginx(server, ROUTE, {"volumes": ["www:/www:ro"]}, locations=PROXY + ASSETS)
    return Row(services, has_scripts=True, prints=prints)


def php_site(*parts):
    return behind_nginx(php(*parts), ROUTE, {"volumes": ["www:/www:ro"]}, locations=FASTCGI)


def with_worker(script, *parts, **options):
    """Only the worker changes."""
    return Row(app(ROUTE, UNCHANGED) | {"worker": worker()}, {"worker": worker(script, *parts)}, **options)


def files(before):
    return {"web": nginx("", ROUTE, before=before)}


SMOOTH = {
    "nginx, two replicas": Row(behind_nginx(django(TWO), ROUTE)),
    "nginx, one replica": Row(behind_nginx(django(), ROUTE)),
    "nginx with a port, start-first": Row(behind_nginx(django(START_FIRST), PORT_80)),
    "nginx, a check and two replicas": Row(behind_nginx(django(CHECK, TWO), ROUTE)),
    "nginx, one replica with a check": Row(behind_nginx(django(CHECK), ROUTE)),
    "keepalive to gunicorn": pooled(django(CHECK, START_FIRST)),
    "keepalive to Node": pooled(node(CHECK, START_FIRST, env(GRACEFUL=1))),
    "keepalive to Node without a handler": pooled(node(CHECK, START_FIRST)),
    "a port": Row(app(PORT_8000)),
    "a port, a start of 10 s": Row(app(PORT_8000, before="sleep 10")),
    "a port and a check": Row(app(PORT_8000, CHECK)),
    "a port and a check, Node": Row({"app": node(PORT_8000, CHECK)}),
    "a port, two Node replicas": Row({"app": node(PORT_8000, TWO)}),
    "a port, and a second one that stays closed": Row(app({"ports": ["$PORT:8000", "9229"]})),
    "a route": Row(app(ROUTE)),
    "a route, Node without a handler": Row({"app": node(ROUTE)}),
    "a warm-up that gives 503 for 30 s": Row(app(ROUTE), {"app": env(WARM_UP_STATUS=503)}),
    "the new version of a slow backend, without depends_on": Row(
        app(ROUTE) | {"api": django(START_FIRST)},
        {"app": env(BACKEND="api"), "api": django(before="sleep 30")},
    ),
    "an API whose first page gives 404": Row(app(ROUTE, env(ONLY_API=1)), path="/api"),
    "a single-page app": single_page(SINGLE_PAGE),
    "a single-page app with shoal.assets": single_page(SINGLE_PAGE, label("assets", "/www/assets")),
    "a single-page app with a 404 for assets": single_page(SINGLE_PAGE + ASSETS),
    "collectstatic, two replicas": collected(CHECK, TWO, label("share-volumes", "true")),
    "collectstatic, start-first": collected(CHECK, START_FIRST),
}
"""No request fails."""

ANNOUNCED = {
    "nginx with a port, one replica": Row(behind_nginx(django(), PORT_80), prints=(OUTAGE, "order: start-first")),
    "php-fpm with a shared volume": Row(php_site(), prints=(OUTAGE,)),
    "collectstatic, one replica": collected(prints=(OUTAGE,)),
    "a program that outlasts its stop period": Row(
        {"app": node(ROUTE, {"stop_grace_period": "2s", "deploy": {"update_config": {"order": "stop-first"}}})},
        prints=("was killed 2 s after the stop signal", "stop_grace_period"),
    ),
}
"""Requests fail, and the command says why."""

BROKEN = {
    "wrong ALLOWED_HOSTS": Row(app(ROUTE), {"app": env(ALLOWED_HOSTS="other.test")}, ("400 Bad Request",)),
    "an empty document root": Row(files(BUILD), files("mkdir /www"), ("403 Forbidden",)),
    "a missing document root": Row(files(BUILD), files("true"), ("404 Not Found",), ("--atomic",)),
    "500 behind a port, with a volume": Row(app(DECLARED_PORT, SHARED_FILES), GIVES_500, ("500 Internal",)),
    "502 through nginx with a port": Row(behind_nginx(django(CHECK), PORT_80), LOOPBACK, ("502 Bad Gateway",)),
    "a worker that crashes after 7 s": with_worker(
        "sleep 7; python3 -c 'import missing'", prints=(CRASHED, "ModuleNotFoundError"), versions={"worker": "1"}
    ),
    "a worker that runs out of memory after 7 s": with_worker(
        "sleep 7; exec python3 -c 'bytearray(b\"x\") * 2**29'",
        {"mem_limit": "32m"},
        prints=(CRASHED, "out of memory"),
        versions={"worker": "1"},
    ),
    "a removed backend": Row(
        app(ROUTE, UNCHANGED, env(BACKEND="api")) | {"api": django()},
        prints=("_api: rolled back",),
        flags=("--prune",),
        removes=("api",),
    ),
    "a database keeps its new image": Row(
        php_site() | {"db": database({"image": "busybox"}), "worker": worker()},
        {"app": env(PASSWORD="wrong"), "db": database()},
        versions={"app": "1", "worker": "1", "db": "2"},
    ),
}
"""The deployment fails, and the earlier version serves again."""

BRIEF = {
    "php-fpm with a wrong password": Row(php_site(), {"app": env(PASSWORD="wrong")}, ("refuses the password",)),
    "500 behind nginx with a port": Row(behind_nginx(django(), PORT_80), GIVES_500),
}
"""As `BROKEN`, and visitors get errors for a limited time."""

_LOCKING = "exec 9>/www/lock; python3 -c 'import fcntl; fcntl.flock(9, fcntl.LOCK_EX)'"
_ONLY_API = PROXY.replace("/ {", "/api/ {")
HELD = {
    "500 behind a port": Row(app(PORT_8000), GIVES_500, ("port 8000 gives 500",)),
    "500 behind nginx": Row(behind_nginx(django(), ROUTE), GIVES_500, ("port 8000 gives 500",)),
    "500 behind nginx, with a check": Row(behind_nginx(django(PORT_CHECK), ROUTE), GIVES_500),
    "502 through a routed nginx": Row(
        behind_nginx(django(PORT_CHECK), ROUTE), LOOPBACK, ("502 Bad Gateway", "the app has loaded version 2")
    ),
    "502 only below a path": Row(
        behind_nginx(django(), ROUTE, locations=_ONLY_API, before=BUILD), LOOPBACK, path="/api/"
    ),
    "500 behind a password, with a volume": Row(app(ROUTE, PASSWORD, SHARED_FILES), GIVES_500, ("gets no traffic",)),
    "500 on a route with a volume and a check": Row(app(ROUTE, SHARED_FILES, PORT_CHECK), GIVES_500),
    "a lock that the old task holds": Row(
        app(PORT_8000, SHARED_FILES, START_FIRST, before=_LOCKING),
        prints=("order: stop-first",),
        flags=("--timeout=60",),
    ),
    "500 on a route": Row(app(ROUTE), GIVES_500, ("500",)),
    "500 on a route with a check": Row(app(ROUTE, PORT_CHECK), GIVES_500, ("500",)),
    "500 behind a password": Row(app(ROUTE, PASSWORD), GIVES_500, ("500",)),
    "503 on a route": Row(app(ROUTE), {"app": env(STATUS=503)}, ("503", "start_period", "stop-first")),
    "a redirect loop": Row(
        app(ROUTE, label("http.tls", "internal")), {"app": env(SECURE_SSL_REDIRECT=1)}, ("a redirect loop",)
    ),
    "a redirect to a missing page": Row(app(ROUTE), {"app": env(REDIRECT="/login", STATUS=404)}, ("404 Not Found",)),
}
"""As `BROKEN`, and no request fails."""

UNNOTICED = {
    "502 only below a path, with a volume": Row(
        behind_nginx(django(SHARED_FILES), ROUTE, locations=_ONLY_API, before=BUILD), LOOPBACK, path="/api/"
    ),
    "500 behind a port that is not declared as HTTP, with a volume": Row(app(PORT_8000, SHARED_FILES), GIVES_500),
}
"""These are in docs/KNOWN-ISSUES.md."""

_NO_HTTP = program("exec nc -ll -p 80 -e echo version $VERSION", 80, PORT_80, {"init": True})
_HAS_FOUND_ITSELF = "nslookup -type=a tasks.app. | grep -qw $$(hostname -i)"
_COUNTING = f"n=0; until {_HAS_FOUND_ITSELF}; do sleep 1; [ $$((n += 1)) -lt 40 ] || exit 1; done"
HARMLESS = {
    "a new login": Row(app(ROUTE), {"app": env(STATUS=401)}, ("401",)),
    "a rate limit": Row(app(ROUTE), {"app": env(STATUS=429)}, ("429",)),
    "a URL that gave 404 before": Row(app(ROUTE, env(STATUS=404)), prints=("404",)),
    "a redirect to another host": Row(app(ROUTE), {"app": env(REDIRECT="http://other.test/a", STATUS=404)}, ("302",)),
    "a redirect to the HTTPS of a CDN": Row(app(ROUTE), {"app": env(SECURE_SSL_REDIRECT=1)}, ("301",)),
    "a redirect that sets a session": Row(app(ROUTE), {"app": env(NEEDS_SESSION=1)}, ("302",)),
    "a new password": Row(app(ROUTE), {"app": PASSWORD}, ("401",)),
    "a new allow list": Row(app(ROUTE), {"app": label("http.allow", "192.0.2.0/24")}, ("403",)),
    "a new redirect of the proxy": Row(app(ROUTE), {"app": label("http.redirect", "other.test")}, ("308",)),
    "an error on purpose": Row(app(ROUTE), {"app": env(STATUS=410)}, ("410",), (ALLOW,)),
    "a 400 behind a port": Row(app(DECLARED_PORT), {"app": env(ALLOWED_HOSTS="shop.test")}),
    "a port 80 without HTTP": Row({"app": _NO_HTTP}),
    "a lock, with stop-first": Row(app(PORT_8000, SHARED_FILES, before=_LOCKING)),
    "a change beside a worker that was broken before": Row(
        app(ROUTE) | {"worker": worker("sleep 7; exit 1", UNCHANGED)}
    ),
    "a warm-up that gives 500, with a start_period": Row(
        behind_nginx(django(PORT_CHECK, {"healthcheck": {"start_period": "40s"}}), ROUTE),
        {"app": env(WARM_UP_STATUS=500)},
    ),
    "a worker that exits with 0 after some jobs": Row(app(ROUTE) | {"worker": worker()}, {"worker": worker("sleep 8")}),
    "a worker that exits until its database is back": Row(
        app(ROUTE) | {"worker": worker(), "db": database()},
        {"worker": worker("sleep 7; nc -w 1 db 5432 -e true && exec sleep 1000"), "db": database(before="sleep 20")},
        versions={"worker": "2"},
    ),
    "a service that is removed with its route": Row(
        app(ROUTE) | {"blog": django(ROUTE, label("http.path", "/blog"))}, flags=("--prune",), removes=("blog",)
    ),
    "a backend that is scaled to 0": Row(behind_nginx(django(), ROUTE), {"app": {"deploy": {"replicas": 0}}}),
    "members that count each other first": Row(app(PORT_8000, TWO, before=_COUNTING)),
}
"""The deployment succeeds."""
