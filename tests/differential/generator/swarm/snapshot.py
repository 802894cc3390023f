"""What a swarm has after a sequence, and what its tasks see, as one JSON value without addresses."""

import json
import re
from collections.abc import Callable, Iterable
from typing import Any
from urllib.parse import quote

from lab.unixhttp import ask
from tests.differential.compare import Outcome
from tests.differential.generator.snapshot import parse_look_output
from tests.differential.generator.swarm.known_differences.values import is_unlisted
from tests.differential.run import Engine

_ADDRESSES = re.compile(r"\b10\.\d+\.\d+\.\d+\b(?: 10\.\d+\.\d+\.\d+\b)*")
_LOOK = """
s() { echo "== $1"; }
t=$(printf '\\t')
s environment
env | sort | sed "s/=/$t/"
s process
grep -E '^(Uid|Gid|Groups|CapBnd|NoNewPrivs):' /proc/self/status
echo "hostname$t$(hostname)"
echo "directory$t$(pwd)"
s hosts
sed "s/[ $t][ $t]*/$t/" /etc/hosts
s resolv
sed "s/ /$t/" /etc/resolv.conf
s routes
ip route | sed "s/eth[0-9]*/link/; s/ src.*//; s/^[0-9.]*\\//subnet\\//; s/ /$t/"
s files
for f in /run/secrets/* /etc/it /etc/more /x/* /v /t /text; do
    [ ! -e "$f" ] || stat -c "%n$t%F %a %u:%g" "$f"
done
s dns
for name in $NAMES; do
    (found=$(timeout 6 nslookup "$name" 2>/dev/null | sed '1,/^Name/d' | grep -o '[0-9][0-9.]*[.][0-9]*$' | sort)
    echo "$name$t"$found) &
    [ $((asked += 1)) -lt 4 ] || { wait; asked=0; } # a service may allow no more than 50 processes
done
wait
"""
"""A script for containers; `generator/probe.sh` has more of what a container sees, whoever made it."""


class Surveyor:
    """Looks at one engine; `tag` begins the names of all that belongs to a sequence."""

    def __init__(self, engine: Engine, tag: str) -> None:
        self._engine, self._tag = engine, tag

    def get(self, path: str) -> Any:
        answer = ask(self._engine.socket, "GET", f"/v{self._engine.version}{path}")
        return answer.value if answer.status == 200 else {"status": answer.status}

    def rows(self, kind: str, name: Callable[[dict[str, Any]], str]) -> list[dict[str, Any]]:
        """All objects of a kind whose name begins with the tag."""
        # Networks of a swarm are found by dockerd 28 under their whole name alone.
        chosen = "" if kind == "networks" else f"?filters={quote(json.dumps({'name': [self._tag]}))}"
        found = self.get(f"/{kind}{chosen}")
        return sorted((resource for resource in found if name(resource).startswith(self._tag)), key=name)

    def services(self) -> list[dict[str, Any]]:
        return self.rows("services", lambda each: str(each["Spec"]["Name"]))

    def tasks(self, services: list[dict[str, Any]]) -> list[dict[str, Any]]:
        """Tasks of these services, the oldest first."""
        if not services:
            return []
        chosen = quote(json.dumps({"service": [service["ID"] for service in services]}))
        found = self.get(f"/tasks?filters={chosen}")
        if not isinstance(found, list):  # one of the services has just gone
            return []
        return sorted(found, key=lambda each: (each["CreatedAt"], each["ID"]))

    def containers(self) -> list[dict[str, Any]]:
        """Containers of tasks, stopped ones too."""
        rows = self.get(f"/containers/json?all=1&filters={quote(json.dumps({'name': [self._tag]}))}")
        return [row for row in rows if row["Names"][0].startswith(f"/{self._tag}")]

    def survey(self, run: Callable[[str], Outcome]) -> Outcome:
        """Everything; `run` is a shell command with the docker CLI."""
        services = self.services()
        tasks = self.tasks(services)
        names = {service["ID"]: str(service["Spec"]["Name"]) for service in services}
        running = [
            container
            for container in self.containers()
            if container["State"] == "running" and container["Labels"].get("com.docker.swarm.service.id") in names
        ]
        spots = places(tasks, names)
        inspected = {
            spots.get(container["Labels"]["com.docker.swarm.task.id"], "(no task)"): _steady(
                self.get(f"/containers/{container['Id']}/json")
            )
            for container in running
        }
        script = f"NAMES='{' '.join(sorted(_dns_names(services, inspected.values())))}'" + _LOOK
        sees = {
            name: parse_look_output(run(f"docker exec {container['Id']} sh -c {_shell(script)}").out)
            for name, container in inspected.items()
            if name.endswith((".1", ".global"))
        }
        found = {
            "services": {names[service["ID"]]: _service(service) for service in services},
            "tasks": _by_place(tasks, spots),
            "containers": inspected,
            "sees": sees,
            "networks": {row["Name"]: _network(row) for row in self.rows("networks", lambda row: str(row["Name"]))},
            "secrets": [row["Spec"] for row in self.rows("secrets", lambda row: str(row["Spec"]["Name"]))],
            "configs": [row["Spec"] for row in self.rows("configs", lambda row: str(row["Spec"]["Name"]))],
        }
        known = _words(
            services, tasks, spots, {network["Id"]: str(network["Name"]) for network in self.get("/networks")}
        )
        text = named(json.dumps(found), known)
        for task in tasks:
            slot = f"{names[task['ServiceID']]}.{task.get('Slot')}"
            text = text.replace(f"{slot}.{task['ID']}", f"{spots[task['ID']]}.{task['ID']}")
        return Outcome(0, text, "")

    def clear(self) -> None:
        """Begin to remove everything of the sequence; what is in use must be asked for again."""
        for kind, name in (("services", "Spec"), ("secrets", "Spec"), ("configs", "Spec"), ("networks", "")):
            for row in self.rows(kind, lambda row, name=name: str((row[name] if name else row)["Name"])):  # type: ignore[misc]
                self._ask("DELETE", f"/{kind}/{row.get('ID') or row['Id']}")
        for volume in self.get(f"/volumes?filters={quote(json.dumps({'name': [self._tag]}))}")["Volumes"] or []:
            self._ask("DELETE", f"/volumes/{volume['Name']}?force=1")

    def clean(self) -> bool:
        """Whether nothing of the sequence is left."""
        left = self.services() or self.containers() or self.rows("networks", lambda each: str(each["Name"]))
        return not left

    def _ask(self, method: str, path: str) -> None:
        ask(self._engine.socket, method, f"/v{self._engine.version}{path}")


def progress(services: list[dict[str, Any]], tasks: list[dict[str, Any]]) -> Outcome:
    """The parts of a survey that say how far updates and tasks have come."""
    tasks = sorted(tasks, key=lambda each: (each["CreatedAt"], each["ID"]))
    names = {service["ID"]: str(service["Spec"]["Name"]) for service in services}
    updates = {names[service["ID"]]: {"update": _service(service)["update"]} for service in services}
    by_place = _by_place(tasks, places(tasks, names))
    return Outcome(0, json.dumps({"services": updates, "tasks": by_place, "waited": sum(map(is_unlisted, tasks))}), "")


def named(text: str, known: dict[str, str]) -> str:
    """The text with what each address belongs to. Of several in a row, each engine may have given the lower ones to
    others: they are sorted again."""
    return _ADDRESSES.sub(
        lambda match: " ".join(sorted(known.get(address, "<overlay>") for address in match[0].split())), text
    )


def _steady(container: dict[str, Any]) -> dict[str, Any]:
    """Without the traces of health checks, which grow while the container runs."""
    container.pop("ExecIDs", None)
    health = container.get("State", {}).get("Health") or {}
    for field in ("FailingStreak", "Log"):
        health.pop(field, None)
    return container


def places(tasks: Iterable[dict[str, Any]], names: dict[str, str]) -> dict[str, str]:
    """A name for each task's slot, `web.1`, by the task's identity. A service's slots are counted again, the running
    ones first: dockerd shrinks, updates and places them in any order.

    Args:
        tasks: the oldest first.
        names: of the services, by identity.
    """
    slots: dict[str, dict[int, list[dict[str, Any]]]] = {}
    for task in tasks:
        slots.setdefault(task["ServiceID"], {}).setdefault(task.get("Slot", 0), []).append(task)
    found = {}
    for service, by_slot in slots.items():
        numbers = iter(range(1, len(by_slot) + 1))
        for slot in sorted(by_slot, key=lambda slot, by_slot=by_slot: (_standing(by_slot[slot][-1]), slot)):  # type: ignore[misc]
            place = f"{names[service]}.{next(numbers) if slot else 'global'}"
            found.update({task["ID"]: place for task in by_slot[slot]})
    return found


def _standing(newest: dict[str, Any]) -> tuple[bool, str, str]:
    """What tells a slot from the others of its service. While an update waits, their specs differ."""
    state = newest["Status"]["State"]
    return state != "running", state, json.dumps(newest["Spec"], sort_keys=True)


def _service(service: dict[str, Any]) -> dict[str, Any]:
    shown = {key: service.get(key) for key in ("Spec", "PreviousSpec", "Endpoint", "JobStatus") if key in service}
    update = service.get("UpdateStatus") or {}
    return shown | {"update": {key: update.get(key) for key in ("State", "Message")}}


def _by_place(tasks: Iterable[dict[str, Any]], spots: dict[str, str]) -> dict[str, list[dict[str, Any]]]:
    found: dict[str, list[dict[str, Any]]] = {}
    for task in tasks:
        status = task["Status"]
        if is_unlisted(task):
            continue
        shown = {key: status.get(key) for key in ("State", "Message", "Err")}
        shown |= {"code": (status.get("ContainerStatus") or {}).get("ExitCode"), "ports": status.get("PortStatus")}
        shown |= {"wanted": task["DesiredState"], "image": task["Spec"].get("ContainerSpec", {}).get("Image")}
        shown |= {
            "networks": [attachment["Network"]["Spec"]["Name"] for attachment in task.get("NetworksAttachments") or []]
        }
        shown |= {key: task.get(key) for key in ("GenericResources", "Volumes", "JobIteration")}
        found.setdefault(spots[task["ID"]], []).append(shown)
    return found


def _network(network: dict[str, Any]) -> dict[str, Any]:
    return {key: value for key, value in network.items() if key not in ("Containers", "Peers", "IPAM", "Options")} | {
        "Options": sorted(network["Options"] or {})
    }


def _dns_names(services: list[dict[str, Any]], containers: Iterable[dict[str, Any]]) -> set[str]:
    networks = [network for service in services for network in service["Spec"]["TaskTemplate"].get("Networks") or []]
    names = {str(service["Spec"]["Name"]) for service in services}
    names |= {alias for network in networks for alias in network.get("Aliases") or []}
    names |= {f"tasks.{name}" for name in names}
    names |= {container["Config"]["Hostname"] for container in containers}
    return {name for name in names if re.fullmatch(r"[\w.-]+", name) and not re.fullmatch("[0-9a-f]{12}", name)}


def _words(
    services: list[dict[str, Any]], tasks: list[dict[str, Any]], spots: dict[str, str], networks: dict[str, str]
) -> dict[str, str]:
    """What each address of the swarm's networks belongs to."""
    found: dict[str, str] = {}
    for task in tasks:
        for attachment in task.get("NetworksAttachments") or []:
            for address in attachment.get("Addresses") or []:
                where = attachment["Network"]["Spec"]["Name"]
                found[address.partition("/")[0]] = f"<{spots[task['ID']]} on {where}>"
    for service in services:
        name = service["Spec"]["Name"]
        for virtual_ip in (service.get("Endpoint") or {}).get("VirtualIPs") or []:
            if "Addr" in virtual_ip:
                found[virtual_ip["Addr"].partition("/")[0]] = f"<{name} on {networks.get(virtual_ip['NetworkID'])}>"
    return found


def _shell(text: str) -> str:
    return "'" + text.replace("'", "'\\''") + "'"
