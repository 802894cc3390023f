"""Shared by the tests of crashes."""

import http.client
import random
import threading
from collections.abc import Callable
from typing import Any

from lab.lab import Lab
from lab.paths import LabError
from lab.unixhttp import Answer
from tests.e2e.client import Docker
from tests.e2e.hoststate import differences
from tests.support.waiting import until

UNKNOWN = "unknown"


class User:
    """Somebody with a container, a volume and a network of their own, who remembers what the engine has answered.

    A fact is `UNKNOWN` from the moment a request that changes it is sent until its response is there: that is what a
    crash may decide either way."""

    def __init__(self, number: int, docker: Docker, chance: random.Random) -> None:
        self.name = f"user{number}"
        self.docker = docker
        self.chance = chance
        self.port = 8100 + number
        self.container = self.volume = self.network = "absent"
        self.connected = "no"

    def live(self, over: threading.Event) -> None:
        """Do one thing after the other until the engine is gone."""
        while not over.is_set():
            try:
                self.chance.choice(self._possible())()
            except OSError, http.client.HTTPException:
                return

    def _possible(self) -> list[Callable[[], None]]:
        if self.container == "absent":
            return [self.create, self.create, self.toggle_volume, self.toggle_network]
        if self.container == "running":
            return [self.stop, self.kill, self.remove, self.toggle_connection]
        return [self.start, self.start, self.remove, self.toggle_connection]

    def create(self) -> None:
        host: dict[str, Any] = {"Binds": [f"{self.name}:/data"]}
        if self.network == "present" and self.chance.random() < 0.5:
            host["NetworkMode"] = self.name
        if self.chance.random() < 0.5:
            host["PortBindings"] = {"80/tcp": [{"HostPort": str(self.port)}]}
        body = {"Image": "busybox", "Cmd": ["sleep", "99999"], "HostConfig": host, "Volumes": {"/anonymous": {}}}
        self.container = self.volume = self.connected = UNKNOWN
        self._ask("POST", f"/containers/create?name={self.name}", body, 201)
        self.container, self.volume = "stopped", "present"
        self.connected = "yes" if "NetworkMode" in host else "no"

    def start(self) -> None:
        self.container = self.connected = UNKNOWN
        self._ask("POST", f"/containers/{self.name}/start", None, 204)
        self.container = "running"
        self.connected = self.now()["connected"]  # one that was taken off its last network has joined it again

    def stop(self) -> None:
        self.container = UNKNOWN
        self._ask("POST", f"/containers/{self.name}/stop?t=0", None, 204)
        self.container = "stopped"

    def kill(self) -> None:
        self.container = UNKNOWN
        self._ask("POST", f"/containers/{self.name}/kill", None, 204)
        self._ask("POST", f"/containers/{self.name}/wait", None, 200)
        self.container = "stopped"

    def remove(self) -> None:
        self.container = self.connected = UNKNOWN
        self._ask("DELETE", f"/containers/{self.name}?force=1&v=1", None, 204)
        self.container, self.connected = "absent", "no"

    def toggle_connection(self) -> None:
        if self.network != "present" or self.connected == UNKNOWN:
            self.toggle_network()
            return
        verb, then = ("disconnect", "no") if self.connected == "yes" else ("connect", "yes")
        self.connected = UNKNOWN
        self._ask("POST", f"/networks/{self.name}/{verb}", {"Container": self.name}, 200)
        self.connected = then

    def toggle_volume(self) -> None:
        was, self.volume = self.volume, UNKNOWN
        if was == "present":
            self._ask("DELETE", f"/volumes/{self.name}", None, 204)
        else:
            self._ask("POST", "/volumes/create", {"Name": self.name}, 201)
        self.volume = "absent" if was == "present" else "present"

    def toggle_network(self) -> None:
        was = self.network
        if was == "present" and self.container != "absent":
            return
        self.network = UNKNOWN
        if was == "present":
            self._ask("DELETE", f"/networks/{self.name}", None, 204)
        else:
            wish = {"Name": self.name, "CheckDuplicate": True, "EnableIPv6": self.chance.random() < 0.5}
            self._ask("POST", "/networks/create", wish, 201)
        self.network = "absent" if was == "present" else "present"

    def _ask(self, method: str, path: str, body: dict[str, Any] | None, status: int) -> Answer:
        answer = self.docker.http(method, f"/v1.24{path}", body)
        assert answer.status == status, f"{method} {path}: {answer.status} {answer.body!r}"
        return answer

    def now(self) -> dict[str, str]:
        """The same facts, as the engine tells them."""
        answer = self.docker.http("GET", f"/v1.24/containers/{self.name}/json")
        container, connected = "absent", "no"
        if answer.status == 200:
            container = "running" if answer.value["State"]["Running"] else "stopped"
            connected = "yes" if self.name in answer.value["NetworkSettings"]["Networks"] else "no"
        found = {"container": container, "connected": connected}
        for kind in ("volume", "network"):
            there = self.docker.http("GET", f"/v1.24/{kind}s/{self.name}").status == 200
            found[kind] = "present" if there else "absent"
        return found

    def check(self) -> None:
        """What was answered is so still; what was not becomes known."""
        for fact, value in self.now().items():
            reported = getattr(self, fact)
            assert reported in (UNKNOWN, value), f"{self.name}: {fact} was answered as {reported}, and is {value}"
            setattr(self, fact, value)


def wait_until_consistent(lab: Lab, docker: Docker) -> None:
    """Records and reality are the same, after a moment: the kernel drops namespaces and cgroups in the background."""
    try:
        until(lambda: not differences(lab, docker), what="records and reality to agree", interval_s=0.2)
    except LabError:
        assert differences(lab, docker) == []
