"""Routes for tests of the node's HTTP proxy, which the manager's code makes from labels."""

from msgspec.structs import replace

from api.rules.labels import httplabels
from api.types.dataplane import OverlayService
from api.types.objects import Service, Task
from api.types.secret import Config, DependencySpec, Secret
from api.types.swarm import ServiceSpec, TaskSpec
from manager.httpproxy.routes import route_of
from tests.support.manager_networks import fill
from tests.support.manager_store import new_store
from tests.support.proxynode import PORT, certificate, service
from tests.support.users import BCRYPT, SHA512

CERTIFICATES = {host: certificate(host) for host in ("shop.test", "www.shop.test", "auth.test")}


async def labelled(options: dict[str, str], *tasks: int, name: str = "shop", earlier=None) -> OverlayService:
    """As a manager sends it. `earlier`: the further options of a task with another template."""
    given = {"host": f"{name}.test", "port": str(PORT), "tls": "internal"} | options
    spec = ServiceSpec(name=name, labels={httplabels.PREFIX + key: value for key, value in given.items()})
    httplabels.check(spec)
    store, _ = new_store()
    await fill(
        store,
        Secret(id="s1", spec=DependencySpec(name="users", data=f"{BCRYPT}\n{SHA512}\n".encode())),
        Secret(id="s2", spec=DependencySpec(name="only-bob", data=SHA512.encode())),
        Config(id="c1", spec=DependencySpec(name="page", data=b"<p>back at 5, 100% %[src]")),
    )
    labels = spec.labels | {httplabels.PREFIX + key: value for key, value in (earlier or {}).items()}
    old = [Task(id="old", labels=labels, spec=TaskSpec(force_update=1), spec_version=1)] if earlier else []
    route = route_of(store.view(), Service(id=name, spec=spec), old)
    certificates = [CERTIFICATES[host] for host in route.hosts if host in CERTIFICATES]
    return replace(service(name, "", *tasks), http=replace(route, certificates=certificates))
