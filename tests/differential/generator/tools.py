"""Requests whose body a tool derives from an earlier response of the same engine."""

import io
import json
import tarfile
from dataclasses import dataclass

from tests.differential.generator.requests import Request
from tests.unit.images.archives import files


@dataclass(frozen=True)
class Derived(Request):
    """`rest` is the path to GET first, and the variant. A failure of that request is the outcome."""

    def derive(self, response: bytes, variant: str) -> bytes:
        raise NotImplementedError

    def __str__(self) -> str:
        return f"{type(self).__name__}: api {' '.join(self.verb)} from {' '.join(self.rest)}"


class Recreation(Derived):
    """A new container with the settings that `inspect` shows, as Watchtower and Portainer make it."""

    def derive(self, response: bytes, variant: str) -> bytes:
        old = json.loads(response)
        body = old["Config"] | {"HostConfig": old["HostConfig"]}
        if variant == "networks":
            body["NetworkingConfig"] = {"EndpointsConfig": old["NetworkSettings"]["Networks"]}
        return json.dumps(body).encode()


class PartialLoad(Derived):
    """A saved image with another label, and without the layers that the engine has, as docker-squash loads it.

    Variants: the files are `absent`, `unnamed` or `empty`.
    """

    def derive(self, response: bytes, variant: str) -> bytes:
        with tarfile.open(fileobj=io.BytesIO(response)) as saved:
            (entry,) = json.load(saved.extractfile("manifest.json"))
            config = json.load(saved.extractfile(entry["Config"]))
        config["config"]["Labels"] = {"layers": variant}
        names = ["" if variant == "unnamed" else f"{number}.tar" for number in range(len(entry["Layers"]))]
        manifest = [{"Config": "c.json", "RepoTags": [f"gen:{variant}"], "Layers": names}]
        content = {"c.json": json.dumps(config).encode(), "manifest.json": json.dumps(manifest).encode()}
        return files(content | dict.fromkeys(names if variant == "empty" else (), b""))
