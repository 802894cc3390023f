"""Random users and faults from a seed, against a model of what must run: now and then the engines are asked, and run
just that. `SHOAL_SEED=n` plays one again; CI plays 50 operations, `script/lab scenario random-users` ten thousand.
"""

import json
import os
import random
from collections import Counter
from collections.abc import Callable
from http.client import HTTPException
from urllib.parse import quote

import pytest

from lab import swarm
from lab.lab import Lab
from lab.paths import LabError
from lab.unixhttp import Answer, ask
from tests.e2e.managers import LONG, MANAGERS
from tests.e2e.networks import rounds
from tests.e2e.services import NS, Json, spec
from tests.runner import rotation
from tests.support.swarm_cli import HOSTS
from tests.support.waiting import until

pytestmark = [pytest.mark.heartbeat("5s"), pytest.mark.timeout(3 * 3600 if LONG else 600)]
SEED = int(os.environ.get("SHOAL_SEED") or rotation.commit_day())
OPERATIONS = 50
"""Between two looks at the engines."""
NAMES = ("the-api", "the-db", "the-mail", "the-queue", "the-shop", "the-web")
"""None can be the beginning of an id: those are looked up, too."""
EDITION = "edition"
"""A label of the containers: which of its service's specs they were made from."""


class Users:
    """What they ask for is done when they are told so; what was done is in `wanted`."""

    def __init__(self, lab: Lab, seed: int) -> None:
        self.lab, self.rng = lab, random.Random(seed)
        self.wanted: dict[str, tuple[str, int]] = {}
        """Service to its edition, and how many containers."""
        self.off = ""
        """The host whose engine, or power, is gone."""
        self.done: Counter[str] = Counter()

    def operation(self) -> None:
        """One of a user, or a fault."""
        kinds = {
            self.put: 60,
            self.remove: 20,
            self.kill_container: 14,
            self.drain: 2,
            self.harm: 2,
            self.repair: 4,
        }
        (kind,) = self.rng.choices(list(kinds), list(kinds.values()))
        kind()
        self.done[kind.__name__] += 1

    def put(self) -> None:
        """Another scale, and often another edition; a new service if there is none of the name."""
        name, replicas = self.rng.choice(NAMES), self.rng.randrange(8)
        edition = self.wanted[name][0] if name in self.wanted and self.rng.random() < 0.5 else str(self.done.total())
        body = spec(
            name,
            Mode={"Replicated": {"Replicas": replicas}},
            UpdateConfig={"Parallelism": self.rng.randrange(3), "FailureAction": "continue"},
            container={"Labels": {EDITION: edition}, "StopGracePeriod": NS // 10},
            task={"RestartPolicy": {"Condition": "any", "Delay": NS // 10}},
        )

        def tried(first: bool) -> bool:
            known = self.ask("GET", f"/services/{name}")
            if known is None or known.status not in (200, 404):
                return False
            assert not first or (known.status == 200) == (name in self.wanted), f"a stale answer: {name} {known.status}"
            version = known.value["Version"]["Index"] if known.status == 200 else 0
            path = f"/services/{name}/update?version={version}" if version else "/services/create"
            answer = self.ask("POST", path, body)
            return answer is not None and answer.status in (200, 201)

        self.insist(tried, f"{name} to be written")
        self.wanted[name] = (edition, replicas)

    def remove(self) -> None:
        if self.wanted:
            name = self.rng.choice(sorted(self.wanted))

            def tried(first: bool) -> bool:
                answer = self.ask("DELETE", f"/services/{name}")
                assert not first or answer is None or answer.status != 404, f"{name} was lost"
                return answer is not None and answer.status in (200, 404)

            self.insist(tried, f"{name} to be removed")
            del self.wanted[name]

    def kill_container(self) -> None:
        host = self.rng.choice([host for host in HOSTS if host != self.off])
        running = ask(self.lab.socket(host), "GET", "/v1.24/containers/json").value
        if running:
            ask(self.lab.socket(host), "POST", f"/v1.24/containers/{self.rng.choice(running)['Id']}/kill")

    def drain(self) -> None:
        """One worker at most, until the next look."""
        self.available("w1", self.rng.choice(["drain", "pause", "active"]))

    def harm(self) -> None:
        """One at a time, so that there is always a majority."""
        if not self.off:
            self.off = self.rng.choice(HOSTS)
            self.rng.choice([self.lab.kill, self.lab.power_off])(self.off)

    def repair(self) -> None:
        if self.off:
            self.lab.start(self.off)
            self.off = ""

    # --- how ----------------------------------------------------------------------------------------------------

    def ask(self, method: str, path: str, body: Json | None = None) -> Answer | None:
        """Through any manager that has power; None if nobody answered."""
        manager = self.lab.socket(self.rng.choice([manager for manager in MANAGERS if manager != self.off]))
        headers = {"Content-Type": "application/json"} if body else {}
        try:
            return ask(manager, method, f"/v1.24{path}", json.dumps(body) if body else None, headers)
        except OSError, HTTPException:
            return None

    def insist(self, tried: Callable[[bool], bool], what: str) -> None:
        """As a user does who was told of a fault, or of nothing; `tried` hears whether it is the first time."""
        first = iter([True])
        until(lambda: tried(next(first, False)), what=what, interval_s=0.1)

    def available(self, host: str, availability: str) -> None:
        def tried(_first: bool) -> bool:
            node = self.ask("GET", f"/nodes?filters={quote(json.dumps({'name': [host]}))}")
            if node is None or node.status != 200:
                return False
            (found,) = node.value
            path = f"/nodes/{found['ID']}/update?version={found['Version']['Index']}"
            answer = self.ask("POST", path, found["Spec"] | {"Availability": availability})
            return answer is not None and answer.status == 200

        self.insist(tried, f"{host} to be {availability}")


def running(lab: Lab) -> Counter[tuple[str, str]]:
    """Containers by service and edition, as the engines say. One without an edition is of an earlier test, and on its
    way out."""
    filters = quote(json.dumps({"label": ["com.docker.swarm.service.name"]}))
    found: Counter[tuple[str, str]] = Counter()
    for host in HOSTS:
        for container in ask(lab.socket(host), "GET", f"/v1.24/containers/json?filters={filters}").value:
            found[container["Labels"]["com.docker.swarm.service.name"], container["Labels"].get(EDITION, "")] += 1
    return found


def test_the_swarm_converges_after_random_commands_and_faults(swarm_lab: Lab) -> None:
    print(f"seed {SEED}")
    users = Users(swarm_lab, SEED)
    for number in range(rounds(1, 200)):
        for _ in range(OPERATIONS):
            users.operation()
        users.repair()
        users.available("w1", "active")
        swarm.wait_ready(swarm_lab, len(HOSTS))
        wanted = Counter({(name, edition): replicas for name, (edition, replicas) in users.wanted.items() if replicas})
        try:
            until(lambda: running(swarm_lab) == wanted, what="what was asked for")  # noqa: B023
        except LabError:
            pytest.fail(f"after {number + 1} rounds {running(swarm_lab)} run, asked for were {wanted}")
    print(dict(users.done))
