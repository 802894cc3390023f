"""What the docker CLI sends for its commands, with its changes to a spec that it has read."""

import base64
import json

from api.client.client import Client
from api.client.target import Target
from api.errors import ShoalError
from cli import output

VERSION = "/v1.51"
STACK_LABEL = "com.docker.stack.namespace"


def connect():
    return Client(Target("tcp://manager:2375"), version=VERSION)


def get(client, path, **query):
    return json.loads(client.request("GET", path, **query))


def main(words, stdin=""):
    """Returns the exit status."""
    try:
        with connect() as client:
            _run(client, words, stdin)
    except ShoalError as error:
        output.note(f"Error response from daemon: {error.message}")
        return 1
    return 0


def _run(client, words, stdin):
    match words:
        case ["service", "scale", "--detach", assignment]:
            name, count = assignment.split("=")
            _update(client, name, lambda spec: spec["Mode"]["Replicated"].update(Replicas=int(count)))
        case ["service", "update", "--detach", "--force", name]:
            _update(client, name, _force)
        case ["service", "update", "--detach", "--label-add", label, name]:
            _update(client, name, lambda spec: spec["Labels"].update([label.split("=")]))
        case ["service", "update", "--detach", "--mount-add", text, name]:
            _update(client, name, lambda spec: _add_mount(spec, dict(field.split("=") for field in text.split(","))))
        case ["service", "rollback", "--detach", name]:
            _update(client, name, lambda spec: None, rollback="previous")
        case ["service", "rm", name]:
            client.request("DELETE", f"/services/{name}")
        case ["stack", "deploy", "--detach", "--compose-file", "-", stack]:
            _deploy_stack(client, stack, json.loads(stdin))
        case ["secret", "create", name, "-"]:
            client.request("POST", "/secrets/create", {"Name": name, "Data": base64.b64encode(stdin.encode()).decode()})
        case ["node", "update", "--availability", availability, name]:
            node = get(client, f"/nodes/{name}")
            spec = node["Spec"] | {"Availability": availability}
            client.request("POST", f"/nodes/{node['ID']}/update", spec, version=node["Version"]["Index"])
        case ["node", "update", "--label-add", label, name]:
            node = get(client, f"/nodes/{name}")
            key, _, value = label.partition("=")
            spec = node["Spec"] | {"Labels": node["Spec"].get("Labels", {}) | {key: value}}
            client.request("POST", f"/nodes/{node['ID']}/update", spec, version=node["Version"]["Index"])
        case ["node", "rm", "--force", name]:
            client.request("DELETE", f"/nodes/{name}", force=1)
        case ["volume", "prune", "--all", "--force"]:
            client.request("POST", "/volumes/prune", filters={"all": {"true": True}})
        case ["image", "prune", "--all", "--force"]:
            client.request("POST", "/images/prune", filters={"dangling": {"false": True}})
        case _:
            raise AssertionError(f"the simulated docker CLI has no command {words}")


def _deploy_stack(client, stack, config):
    """Its specs have only what the file says, and none of the defaults that the daemon shows."""
    labels, network = {STACK_LABEL: stack}, f"{stack}_default"
    filters = {"label": {f"{STACK_LABEL}={stack}": True}}
    if not get(client, "/networks", filters=filters):
        client.request("POST", "/networks/create", {"Name": network, "Driver": "overlay", "Labels": labels})
    existing = {service["Spec"]["Name"]: service for service in get(client, "/services", filters=filters)}
    for name, entry in config["services"].items():
        container = {
            "Image": entry["image"],
            "Labels": labels,
            "Env": sorted(f"{variable}={value}" for variable, value in entry["environment"].items()),
            "Privileges": {"CredentialSpec": None, "SELinuxContext": None, "NoNewPrivileges": False},
        }
        for volume in entry.get("volumes", ()):
            source, target = volume.split(":")
            mount = {"Type": "volume", "Source": f"{stack}_{source}", "VolumeOptions": {"Labels": labels}}
            if source.startswith("/"):
                mount = {"Type": "bind", "Source": source}
            container.setdefault("Mounts", []).append(mount | {"Target": target})
        template = {"ContainerSpec": container, "Resources": {}, "Placement": {}, "ForceUpdate": 0}
        if placement := entry["deploy"].get("placement"):
            template["Placement"] = {"Constraints": placement["constraints"]}
        spec = {
            "Name": f"{stack}_{name}",
            "Labels": entry["deploy"]["labels"] | labels | {"com.docker.stack.image": entry["image"]},
            "TaskTemplate": template | {"Networks": [{"Target": network, "Aliases": [name]}]},
            "Mode": {"Replicated": {"Replicas": entry["deploy"]["replicas"]}},
            "EndpointSpec": {},
        }
        if (before := existing.get(spec["Name"])) is None:
            client.request("POST", "/services/create", spec)
        else:
            spec["TaskTemplate"]["ForceUpdate"] = before["Spec"]["TaskTemplate"]["ForceUpdate"]
            client.request("POST", f"/services/{before['ID']}/update", spec, version=before["Version"]["Index"])


def _add_mount(spec, fields):
    """It replaces a mount with the same target."""
    container = spec["TaskTemplate"]["ContainerSpec"]
    others = [mount for mount in container.get("Mounts", ()) if mount["Target"] != fields["dst"]]
    container["Mounts"] = [*others, {"Type": fields["type"], "Source": fields["src"], "Target": fields["dst"]}]


def _force(spec):
    spec["TaskTemplate"]["ForceUpdate"] = spec["TaskTemplate"].get("ForceUpdate", 0) + 1


def _update(client, name, change, **query):
    service = get(client, f"/services/{name}")
    spec = _as_go_encodes(service["Spec"])
    change(spec)
    container = spec["TaskTemplate"]["ContainerSpec"]
    if ":" not in container["Image"].rpartition("/")[2]:
        container["Image"] += ":latest"
    client.request("POST", f"/services/{service['ID']}/update", spec, version=service["Version"]["Index"], **query)


def _as_go_encodes(value):
    """Most fields have `omitempty`, which leaves out empty lists and strings, but not pointers to empty structs."""
    if isinstance(value, list):
        return [_as_go_encodes(item) for item in value]
    if not isinstance(value, dict):
        return value
    kept = {name: item for name, item in value.items() if item not in (None, [], "")}
    return {name: item if name == "Labels" else _as_go_encodes(item) for name, item in kept.items()}
