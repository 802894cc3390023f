"""The text of HAProxy's configuration."""

import re

from api.types.httpproxy import ForwardAuth, HttpListeners, HttpPolicy, HttpUsers
from tests.support.proxynode import service
from worker.engine.networks.httpproxy import config
from worker.engine.networks.httpproxy.desired import derive


def test_no_name_is_used_twice():
    """HAProxy 3.3 and later refuse a frontend and a backend with the same name."""
    policy = HttpPolicy(users_secret="users", forward_auth=ForwardAuth(service="login", path="/"))
    services = [
        service("login", "login.test", 2),
        service("shop", "shop.test", 3, policy=policy, users=HttpUsers(id="users")),
    ]
    desired = derive(services, HttpListeners(), (), {"users": f"ann:$2y$05${'a' * 53}"})
    files = config.render_files(
        desired, HttpListeners(), http_fds=[3], https_fds=[4], description="test", user=1, connections=3000
    )
    names = re.findall(r"^(?:frontend|backend|listen|ring) (\S+)", files[config.CONFIG].decode(), re.MULTILINE)
    assert {"web", "once", "static", "auth", "logins", "access"} <= set(names)
    assert sorted(names) == sorted(set(names))
