"""Draws the networks, ports, volumes, secrets and configs of a Compose file, and scripts that print their effects."""

import random
from typing import Any

SERVICES = ("a", "Web.v2", "9_lives", "x-1")
FIRST_PORT = 18100
FILES = {"files/key": "from a file\r\n", "files/é key": "é"}
VARIABLES = {"TOKEN": "a $b 'c' é"}
_SERVER = "mkdir /www; echo $$NAME >/www/index.html; exec httpd -f -p 80 -h /www"
MOUNTS_PROBE = r"""
awk '$2 ~ /^\/v\// { print $2, substr($4, 1, 2) }' /proc/mounts | sort
ls /var/spool
find /v /f /run/secrets -type f 2>/dev/null | sort | while read -r f; do stat -c '%n %a %u:%g' "$f"; md5sum "$f"; done
"""
WRITER = 'for d in /v/*; do echo "$NAME" 2>/dev/null >"$d/from $NAME"; done; true'


def draw_file(draw: random.Random) -> dict[str, Any]:
    """Each service serves its own name on port 80. Every kind of object is used by at least one."""
    networks = {
        "default": None,
        "Front.1": {"driver": "bridge", "labels": {"org.example.é": "a b"}},
        "back_end": {"internal": True},
        "fixed": {"name": "drawn.net", "ipam": {"config": [{"subnet": f"10.{draw.randint(100, 199)}.7.0/24"}]}},
    }
    volumes = {"rows": None, "Da.ta_1": {"labels": ["org.example.a=b=c"]}, "named": {"name": "drawn.volume"}}
    secrets = {"Key.1": {"file": "./files/key"}, "k_2": {"file": "./files/é key"}, "k-3": {"environment": "TOKEN"}}
    configs = {"page": {"file": "./files/key"}, "c.2": {"content": "5 $$ {{ x }}\n"}, "C3": {"environment": "TOKEN"}}
    services = {}
    for number, name in enumerate(SERVICES):
        # Few networks for each, so that some services share none.
        own_networks = [list(networks)[number], *draw.sample(list(networks), draw.randint(0, 1))]
        service = {
            "image": "busybox",
            "init": True,
            "command": ["sh", "-c", _SERVER],
            "environment": {"NAME": name},
            "stop_grace_period": "0s",
            "deploy": {"update_config": {"monitor": "300ms"}},
            "networks": {key: _attachment(draw, f"alias-{number}.{key.replace('_', '-')}") for key in own_networks},
            "volumes": [_volume(draw, key) for key in _some(draw, volumes, number)],
            "secrets": [_file(draw, key, secrets, "secret") for key in _some(draw, secrets, number)],
            "configs": [_file(draw, key, configs, "config") for key in _some(draw, configs, number)],
        }
        # A port of a service with only internal networks is a documented difference.
        if set(own_networks) != {"back_end"}:
            service["ports"] = [_port(draw, FIRST_PORT + number)]
        if draw.random() < 0.5:
            service["container_name"] = f"Box.{number}"
        if draw.random() < 0.5:
            service["volumes"].append({"type": "volume", "target": "/var/spool", "volume": {"nocopy": True}})
        services[name] = service
    return {"services": services, "networks": networks, "volumes": volumes, "secrets": secrets, "configs": configs}


def names_probe(document: dict[str, Any]) -> str:
    """Prints who answers to each name of the file."""
    names = list(document["services"])
    for service in document["services"].values():
        names += [service["container_name"]] if "container_name" in service else []
        for attachment in service["networks"].values():
            names += attachment["aliases"] if attachment else []
    return _requests([f"{name}:80" for name in names]) + "ip -4 route | grep -o '^10\\.1[0-9][0-9]\\.7\\.0/24'; true"


def ports_probe() -> str:
    """For the host's network. 127.0.0.2 does not reach a port on 127.0.0.1."""
    ports = range(FIRST_PORT, FIRST_PORT + len(SERVICES))
    return _requests([f"{address}:{port}" for address in ("127.0.0.1", "127.0.0.2") for port in ports])


def _requests(targets: list[str]) -> str:
    """All at once, because each unknown name takes its time limit."""
    lines = [f'echo "{target} $(timeout 5 wget -qO- http://{target}/ 2>/dev/null)" &' for target in targets]
    return "{ " + " ".join(lines) + " wait; } | sort; "


def _some(draw: random.Random, declared: dict[str, Any], number: int) -> list[str]:
    keys = list(declared)
    return sorted({keys[number % len(keys)], draw.choice(keys)})


def _attachment(draw: random.Random, alias: str) -> dict[str, Any] | None:
    return draw.choice([None, {"aliases": [alias]}, {"aliases": [alias, f"{alias}.Example"]}])


def _port(draw: random.Random, port: int) -> Any:
    long = {"target": 80, "published": str(port), "name": "web é", "app_protocol": "http"}
    return draw.choice(
        [
            f"{port}:80",
            f"0.0.0.0:{port}:80/tcp",
            f"127.0.0.1:{port}:80",
            f"{port}-{port}:80-80",
            long,
            long | {"host_ip": "127.0.0.1", "mode": "host"},
        ]
    )


def _volume(draw: random.Random, key: str) -> Any:
    long = {"type": "volume", "source": key, "target": f"/v/{key} é/"}
    return draw.choice([f"{key}:/v/{key}", f"{key}:/v/{key}:ro", f"{key}:/v/{key}:rw,nocopy", long])


def _file(draw: random.Random, key: str, declared: dict[str, Any], kind: str) -> Any:
    reference: dict[str, Any] = {"source": key, "target": f"/f/{kind} é/{key}"}
    # Compose mounts a file as it is, and applies an owner and a mode only to other sources.
    if "file" not in declared[key] and draw.random() < 0.7:
        reference |= {"uid": str(draw.randint(1, 999)), "gid": "7", "mode": draw.choice([0o400, 0o440, 0o755])}
        return reference
    return draw.choice([reference, key]) if kind == "secret" else reference
