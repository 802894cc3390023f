"""Which logins a registry sees when a service returns to an earlier image."""

import base64
import io
import json
import tarfile

import pytest
from aiohttp import web

from tests.integration.shoald import running
from tests.support.registry_thread import serving_for
from tests.support.waiting import until
from tests.unit.images.archives import TestImage
from worker.engine.images.platforms import HOST

pytestmark = pytest.mark.root


class Projects:
    """A registry whose repositories `a` and `b` each accept some passwords, and which records those that it gets."""

    def __init__(self, api, server):
        self.host, self.accepted, self.seen = server.host, {"a": {"A"}, "b": {"B"}}, []
        with tarfile.open(fileobj=io.BytesIO(api("GET", "/images/busybox/get").body)) as archive:
            (entry,) = json.load(archive.extractfile("manifest.json"))
            layers = [archive.extractfile(path).read() for path in entry["Layers"]]
        for name in self.accepted:
            server.add(
                name, "1", TestImage(layers, {"architecture": HOST.architecture, "config": {"Env": [name + "="]}})
            )
        server.fault = self._check

    def _check(self, request, _):
        basic = request.headers.get("Authorization", "").removeprefix("Basic ")
        password, repository = base64.b64decode(basic).decode().partition(":")[2], request.path.split("/")[2]
        if password and repository and self.seen[-1:] != [(repository, password)]:
            self.seen.append((repository, password))
        if password in self.accepted.get(repository, {"A", "B"}):
            return None
        refusal = {"errors": [{"code": "UNAUTHORIZED", "message": "authentication required"}]}
        return web.json_response(refusal, status=401, headers={"WWW-Authenticate": 'Basic realm="test"'})


@pytest.fixture(scope="module")
def api():
    with running() as found:
        found.ok("POST", "/swarm/init", {"AdvertiseAddr": "127.0.0.1", "ListenAddr": "127.0.0.1"})
        yield found.at("1.44")


@pytest.mark.parametrize("query", [{"rollback": "previous"}, {"registryAuthFrom": "previous-spec"}])
@pytest.mark.parametrize(("accepted", "tried"), [("A", ["B", "A"]), ("B", ["B"])], ids=["own token", "expired token"])
def test_a_rollback_tries_the_newest_login_and_after_a_refusal_the_earlier_one(api, query, accepted, tried):
    def submit(path, repository, password="", **query):
        image = f"{projects.host}/{repository}:1"
        container = {"Image": image, "Command": ["sleep", "1d"], "StopGracePeriod": 1}
        spec = {"Name": "app", "TaskTemplate": {"ContainerSpec": container}, "UpdateConfig": {"Monitor": 1}}
        login = base64.urlsafe_b64encode(json.dumps({"username": "user", "password": password}).encode()).decode()
        if "update" in path:
            query["version"] = api.ok("GET", "/services/app")["Version"]["Index"]
        answer = api("POST", path, spec, headers={"X-Registry-Auth": login} if password else {}, **query)
        assert answer.status < 300, answer.body
        until(lambda: [row["Image"] for row in api.ok("GET", "/containers/json")] == [image])

    with serving_for(api.pid) as server:
        projects = Projects(api, server)
        submit("/services/create", "a", "A")
        submit("/services/app/update", "b", "B")
        assert projects.seen == [("a", "A"), ("b", "B")]
        api.ok("DELETE", f"/images/{projects.host}/a:1", force=1)
        projects.accepted["a"], projects.seen = {accepted}, []
        submit("/services/app/update", "a", **query)
        assert projects.seen == [("a", password) for password in tried]
        api.ok("DELETE", "/services/app")
        until(lambda: not api.ok("GET", "/containers/json", all=1))
