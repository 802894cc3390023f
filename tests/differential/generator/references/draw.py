"""Draws a sequence of requests from a seed. Pure."""

import json
from collections import defaultdict
from collections.abc import Callable
from random import Random
from typing import Any

from tests.differential.generator.references.spelling import reference
from tests.differential.generator.requests import Request

NODE = "m1"
VERSION = "(version)"
"""In a query: the present version of the object that the request updates."""
SURVEY = Request(("GET", "/survey"))
"""Not sent as it is: the runner collects the state of all objects."""
_USUAL = ("name", "name", "name", "id", "id", "id", "short", "short", "short", "prefix", "prefix", "case")
_MORE = {"container": ("slash",), "image": ("tagged", "qualified", "digest")}
_PREDEFINED = ("bridge", "host", "none")


class Draft:
    """The objects that the sequence has asked for so far."""

    def __init__(self, seed: int) -> None:
        self.random = Random(seed)
        self.names: defaultdict[str, list[str]] = defaultdict(list, image=["busybox"], node=[NODE])
        self.is_about_swarm = seed % 3 == 0
        self.overlays = 0.7 if self.is_about_swarm else 0.25
        """Their share of the networks. dockerd is slow to start a container on one."""
        self._addresses = 100

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def new(self, kind: str) -> str:
        """Names have both cases, and none is a prefix of an ID."""
        self.names[kind].append(f"{kind.title()}_x{len(self.names[kind]) + 1}")
        return self.names[kind][-1]

    def name(self, kind: str) -> str:
        if kind == "network" and (self.chance(0.25 if self.is_about_swarm else 0.1) or not self.names[kind]):
            return self.random.choice(_PREDEFINED)
        return self.random.choice(self.names[kind] or ["missing"])

    def spelled(self, kind: str, name: str = "") -> str:
        return reference(kind, name or self.name(kind), self.random.choice((*_USUAL, *_MORE.get(kind, ()))))

    def word(self, *words: str) -> str:
        """One of the values of an enumeration, in any case."""
        change = self.random.choice((str.lower, str.lower, str.upper, str.title))
        return change(self.random.choice(words))

    def endpoint(self, network: str) -> dict[str, Any]:
        """Settings of a container on the network. Each address is asked for once."""
        settings: dict[str, Any] = {}
        if network in _PREDEFINED:
            return settings
        if self.chance(0.6):
            settings["Aliases"] = [self.random.choice(("db", "web"))]
        if self.chance(0.5):
            self._addresses += 1
            settings["IPAMConfig"] = {"IPv4Address": f"{_subnet_of(network)}.{self._addresses}"}
        return settings


def generate(seed: int) -> tuple[Request, ...]:
    """Two sequences in three are about containers, and the others about the objects of a swarm."""
    draft = Draft(seed)
    first, later = (_SWARM_FIRST, _SWARM) if draft.is_about_swarm else (_CONTAINERS_FIRST, _CONTAINERS)
    chosen = draft.random.choices(list(later), list(later.values()), k=draft.random.randint(4, 9))
    requests = [draw(draft) for draw in (*first, *chosen)]
    # A restart builds a container's networks from what the engine has stored.
    restarts = [_request("POST", f"/containers/{name}/restart?t=0") for name in draft.names["container"]]
    return (*requests, SURVEY, *restarts, SURVEY) if restarts else (*requests, SURVEY)


def _request(method: str, path: str, fields: dict[str, Any] | None = None) -> Request:
    return Request((method, path), tuple((name, json.dumps(value)) for name, value in (fields or {}).items()))


def _listing(path: str, name: str, value: str) -> Request:
    return _request("GET", f"{path}filters={json.dumps({name: [value]})}")


def _subnet_of(network: str) -> str:
    return f"10.77.{network[-1]}"


def _network(draft: Draft) -> Request:
    name, overlay = draft.new("network"), draft.chance(draft.overlays)
    fields = {"Name": name, "IPAM.Config": [{"Subnet": f"{_subnet_of(name)}.0/24"}]}
    swarm = {"Driver": "overlay", "Attachable": draft.chance(0.85)}
    return _request("POST", "/networks/create", fields | swarm if overlay else fields)


def _container(draft: Draft) -> Request:
    network = draft.name("network")
    mode = draft.spelled("network", network)
    fields: dict[str, Any] = {
        "Image": reference("image", "busybox", draft.random.choice(("name", "id", "short", *_MORE["image"]))),
        "Cmd": ["sleep", "1000"],
        "HostConfig.NetworkMode": mode,
    }
    endpoints = {}
    if draft.chance(0.7):
        endpoints[mode if draft.chance(0.7) else draft.spelled("network", network)] = draft.endpoint(network)
        if (other := draft.name("network")) not in (network, *_PREDEFINED) and network not in _PREDEFINED:
            endpoints[draft.spelled("network", other)] = draft.endpoint(other)
        fields["NetworkingConfig.EndpointsConfig"] = endpoints
    if draft.names["container"] and draft.chance(0.3):
        other = draft.spelled("container")
        shared = {"VolumesFrom": [other], "PidMode": f"container:{other}"}
        field = draft.random.choice(sorted(shared))
        fields[f"HostConfig.{field}"] = shared[field]
    return _request("POST", f"/containers/create?name={draft.new('container')}", fields)


def _start(draft: Draft) -> Request:
    return _request("POST", f"/containers/{draft.spelled('container')}/start")


def _stop(draft: Draft) -> Request:
    return _request("POST", f"/containers/{draft.spelled('container')}/stop?t=0")


def _connect(draft: Draft) -> Request:
    network = draft.name("network")
    fields = {"Container": draft.spelled("container"), "EndpointConfig": draft.endpoint(network)}
    return _request("POST", f"/networks/{draft.spelled('network', network)}/connect", fields)


def _disconnect(draft: Draft) -> Request:
    fields = {"Container": draft.spelled("container"), "Force": draft.chance(0.2)}
    return _request("POST", f"/networks/{draft.spelled('network')}/disconnect", fields)


def _list_containers(draft: Draft) -> Request:
    kinds = {"network": "network", "ancestor": "image", "id": "container", "name": "container", "since": "container"}
    name = draft.random.choice(("network", "network", *kinds))
    return _listing("/containers/json?all=1&", name, draft.spelled(kinds[name]))


def _list_networks(draft: Draft) -> Request:
    return _listing("/networks?", draft.random.choice(("id", "name")), draft.spelled("network"))


def _secret(draft: Draft) -> Request:
    return _request("POST", "/secrets/create", {"Name": draft.new("secret"), "Data": "aGk="})


def _config(draft: Draft) -> Request:
    return _request("POST", "/configs/create", {"Name": draft.new("config"), "Data": "aGk="})


def _service_fields(draft: Draft, name: str) -> dict[str, Any]:
    """Without replicas: the other comparisons cover tasks."""
    word = draft.word
    networks = [
        {"Target": draft.spelled("network"), "Aliases": [f"alias{number}"]}
        for number in range(draft.random.choice((1, 1, 2)))
    ]
    bind = {"Type": word("bind"), "Source": "/tmp", "BindOptions": {"Propagation": word("rslave", "rprivate")}}
    mount = draft.random.choice((bind, {"Type": word("volume"), "Source": "data"}, {"Type": word("tmpfs")}))
    port = {"TargetPort": 80, "Protocol": word("tcp", "udp"), "PublishMode": word("host")}
    optional = {
        "TaskTemplate.Networks": networks,
        "TaskTemplate.ContainerSpec.Mounts": [mount | {"Target": "/data"}],
        "TaskTemplate.RestartPolicy.Condition": word("any", "none", "on-failure"),
        "EndpointSpec.Mode": word("vip", "dnsrr"),
        "EndpointSpec.Ports": [port],
        "UpdateConfig.Order": word("start-first", "stop-first"),
        "UpdateConfig.FailureAction": word("pause", "continue"),
    }
    chosen = {field: value for field, value in optional.items() if draft.chance(0.6 if "Net" in field else 0.25)}
    return {"Name": name, "Mode.Replicated.Replicas": 0, "TaskTemplate.ContainerSpec.Image": "busybox"} | chosen


def _service(draft: Draft) -> Request:
    return _request("POST", "/services/create", _service_fields(draft, draft.new("service")))


def _update_service(draft: Draft) -> Request:
    name = draft.name("service")
    path = f"/services/{draft.spelled('service', name)}/update?version={VERSION}"
    return _request("POST", path, _service_fields(draft, name))


def _update_node(draft: Draft) -> Request:
    fields = {"Role": draft.word("manager"), "Availability": draft.word("active", "pause")}
    return _request("POST", f"/nodes/{draft.spelled('node')}/update?version={VERSION}", fields)


def _list_in_swarm(draft: Draft) -> Request:
    kind = draft.random.choice(("secret", "config", "service", "node"))
    filters = {"id": draft.spelled(kind), "name": draft.spelled(kind), "prefix": draft.word(draft.name(kind)[:-1])}
    if kind == "node":
        filters |= {"role": draft.word("manager", "worker"), "membership": draft.word("accepted", "pending")}
    elif kind == "service":
        filters["mode"] = draft.word("replicated", "global")
    else:
        filters["names"] = draft.spelled(kind)
    name = draft.random.choice(sorted(filters))
    return _listing(f"/{kind}s?", name.replace("prefix", "name"), filters[name])


def _list_tasks(draft: Draft) -> Request:
    kind = draft.random.choice(("service", "node"))
    return _listing("/tasks?", kind, draft.spelled(kind))


def _inspect(draft: Draft) -> Request:
    kind = draft.random.choice(("secret", "config", "service", "node", "network"))
    return _request("GET", f"/{kind}s/{draft.spelled(kind)}")


def _remove(draft: Draft) -> Request:
    kind = draft.random.choice(("secret", "config", "service"))
    return _request("DELETE", f"/{kind}s/{draft.spelled(kind)}")


Draw = Callable[[Draft], Request]
_CONTAINERS_FIRST: tuple[Draw, ...] = (_network, _network, _container)
_CONTAINERS: dict[Draw, int] = {
    _container: 2,
    _start: 5,
    _stop: 2,
    _connect: 4,
    _disconnect: 4,
    _list_containers: 3,
    _list_networks: 1,
}
_SWARM_FIRST: tuple[Draw, ...] = (_network, _network, _secret, _config, _service)
_SWARM: dict[Draw, int] = {
    _service: 3,
    _update_service: 3,
    _update_node: 2,
    _list_in_swarm: 6,
    _list_tasks: 1,
    _inspect: 2,
    _remove: 1,
}
