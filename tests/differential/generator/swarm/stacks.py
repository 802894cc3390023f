"""Compose files drawn from a seed, for `docker stack deploy`. Pure."""

import json
from collections.abc import Callable
from dataclasses import dataclass
from random import Random
from typing import Any

from tests.differential.generator.sequence import Command, quote_word

MONITOR = "10s"
"""The programs that fail do so at once. A busy dockerd may hear of their start and their end seconds apart, and takes
such an update for a good one if it watches for less."""
SERVICE: dict[str, tuple[Any, ...]] = {
    "command": (["sleep", "1001"], "sleep 1002", ["sh", "-c", "exit 3"], "httpd -f"),
    "entrypoint": (["env"],),
    "environment": ({"A": "1", "B": None, "C": ""}, ["A=2", "T={{.Task.Slot}}"], {"N": 5}),
    "labels": ({"a": "1"}, ["b", "c=2"]),
    "hostname": ("h", "{{.Service.Name}}-{{.Task.Slot}}"),
    "networks": (["near"], {"near": {"aliases": ["db", "also"]}, "default": None}, ["near", "default"]),
    "ports": (
        ["{p}:80"],
        [{"target": 80, "published": "{p}", "mode": "host"}],
        [{"target": 53, "published": "{p}", "protocol": "udp"}],
    ),
    "volumes": (
        ["data:/v"],
        ["/anonymous"],
        [{"type": "tmpfs", "target": "/t", "tmpfs": {"size": 1048576}}],
        ["data:/srv/data:ro"],
    ),
    "configs": (["text"], [{"source": "text", "target": "/etc/it", "mode": 0o400, "uid": "7"}]),
    "secrets": (["word"], [{"source": "word", "target": "w", "mode": 0o440}]),
    "extra_hosts": (["h:192.0.2.1", "g:host-gateway"], {"h": "192.0.2.1"}),
    "dns": ("192.0.2.53", ["192.0.2.53", "192.0.2.54"]),
    "dns_search": ("example.com",),
    "init": (True, False),
    "read_only": (True,),
    "user": ("1000:10",),
    "working_dir": ("/srv",),
    "tmpfs": ("/t", ["/t", "/u"]),
    "cap_add": (["NET_ADMIN"],),
    "cap_drop": (["ALL"],),
    "sysctls": ({"net.core.somaxconn": 100},),
    "ulimits": ({"nofile": {"soft": 100, "hard": 200}}, {"nproc": 50}),
    "stop_signal": ("SIGUSR1",),
    "tty": (True,),
    "stdin_open": (True,),
    "logging": ({"driver": "json-file", "options": {"max-size": "1m"}}, {"options": {"max-file": "2"}}),
    "healthcheck": (
        {"test": ["CMD", "true"], "interval": "1s"},
        {"disable": True},
        {"test": "exit 1", "interval": "100s", "retries": 2},
    ),
    "expose": (["80"],),
    "depends_on": (["two"],),
    "restart": ("always", "on-failure", "no"),
    "privileged": (True,),
    "deploy.labels": ({"a": "1"}, ["x=y"]),
    "deploy.replicas": (0, 1, 2, 3),
    "deploy.mode": ("global",),
    "deploy.endpoint_mode": ("dnsrr", "vip"),
    "deploy.resources": ({"limits": {"cpus": "0.5", "memory": "64M", "pids": 50}}, {"reservations": {"memory": "8M"}}),
    "deploy.placement": (
        {"constraints": ["node.role == manager"]},
        {"preferences": [{"spread": "node.labels.zone"}]},
        {"max_replicas_per_node": 1},
        {"constraints": ["node.labels.$N == x"]},
    ),
    "deploy.update_config.order": ("start-first", "stop-first"),
    "deploy.update_config.parallelism": (0, 2),
    "deploy.update_config.failure_action": ("rollback", "continue", "pause"),
    "deploy.rollback_config": ({"parallelism": 2, "monitor": MONITOR},),
}
"""Settings of a service by their place in the file."""


@dataclass(frozen=True)
class Deploy(Command):
    """`docker stack deploy` with the file on standard input. `flags` are settings of the file as well, in the form
    (service, place, JSON), so that each can be left out by itself."""

    def __str__(self) -> str:
        plain = tuple(flag for flag in self.flags if len(flag) < 3)
        settings = tuple(flag for flag in self.flags if len(flag) == 3)
        command = str(Command(self.verb, plain, ("-c", "-", *self.rest)))
        return f"printf %s {quote_word(json.dumps(document(settings)))} | {command}"


def deploy(random: Random, stack: str, flags: tuple[tuple[str, ...], ...], filled: Callable[[str], str]) -> Deploy:
    """A command with one or two services that have some settings."""
    found: list[tuple[str, ...]] = []
    for service in ("one", "two")[: random.choice((1, 2, 2))]:
        found.append((service, "image", json.dumps(random.choice(("busybox", "busybox", "shapes:slim")))))
        for place in random.sample(sorted(SERVICE), random.randint(0, 5)):
            value = filled(json.dumps(random.choice(SERVICE[place])))
            found.append((service, place, value))
    verb = ("stack", "deploy", "--detach", "--resolve-image", "never")
    return Deploy(verb, (*flags, *found), (stack,))


def document(settings: tuple[tuple[str, ...], ...]) -> dict[str, Any]:
    """The compose file: each service that is named, and what services may refer to."""
    services: dict[str, Any] = {}
    for service, place, value in settings:
        quick: dict[str, Any] = {
            "image": "busybox",
            "command": ["sleep", "1000"],
            "stop_grace_period": "100ms",
            "deploy": {
                "restart_policy": {"delay": "10ms", "max_attempts": 2},
                "update_config": {"monitor": MONITOR},
                "rollback_config": {"monitor": MONITOR},
            },
        }
        target = services.setdefault(service, quick)
        *above, last = place.split(".")
        for name in above:
            target = target[name]
        target[last] = json.loads(value)
    for service in services.values():
        if "two" not in services:
            service.pop("depends_on", None)
    used = json.dumps(list(services.values()))
    more: dict[str, Any] = {
        "networks": {"near": {"driver": "overlay", "attachable": True}} if '"near"' in used else {},
        "volumes": {"data": {}} if "data:/" in used else {},
        "configs": {"text": {"file": "/etc/hostname"}} if '"text"' in used else {},
        "secrets": {"word": {"file": "/etc/hostname"}} if '"word"' in used else {},
    }
    return {"version": "3.8", "services": services, **{name: item for name, item in more.items() if item}}
