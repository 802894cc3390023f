"""The private names of a deployment's builds are removed at once, but never an image that a service needs."""

import msgspec
import pytest

from api.client.client import Client
from api.client.target import Target
from api.errors import NotFound
from cli.swarm.deploy.translate.builds import _remove_image_names


class Manager(Client):
    def __init__(self, images, used):
        super().__init__(Target("unix:///absent"))
        self.images, self._used, self._can_pipeline = images, used, False

    def _send(self, request):
        path = request.url.partition("?")[0].removeprefix(self.version)
        if path == "/services":
            return self._used.encode()
        name = path.removeprefix("/images/").removesuffix("/json")
        if name not in self.images:
            raise NotFound(name)
        if request.method == "DELETE":
            del self.images[name]
            return b"[]"
        tags = [tag for tag, image in self.images.items() if image == self.images[name]]
        return msgspec.json.encode({"Id": self.images[name], "RepoTags": tags, "RepoDigests": [], "Config": {}})


@pytest.mark.parametrize(
    ("images", "used", "left"),
    [
        ({"b:0": "one", "b:1": "two", "web": "one"}, "one", ["web"]),
        ({"b:0": "one", "b:1": "one"}, "one", ["b:1"]),
        ({"b:0": "one", "b:1": "one"}, "other", []),
        ({"b:1": "one"}, "other", []),
    ],
)
def test_the_last_name_of_a_needed_image_stays(images, used, left):
    manager = Manager(images, used)
    _remove_image_names(manager, ["b:0", "b:1"])
    assert list(manager.images) == left
