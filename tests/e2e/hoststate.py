"""What really is on a host, to be compared with what its engine says. Run inside the host: prints JSON.

Standard library only. As a module it has the comparison: `differences(lab, docker)`.
"""

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from lab.lab import Lab
    from tests.e2e.client import Docker

DATA, RUN = Path("/var/lib/shoal"), Path("/run/shoal")


def look() -> dict[str, Any]:
    """Everything an engine makes on its host outside its records."""
    mounts = [line.split(" ")[4] for line in Path("/proc/self/mountinfo").read_text().splitlines()]
    links = os.listdir("/sys/class/net") if Path("/sys/class/net/eth0").exists() else _links()
    return {
        "mounts": sorted(path for path in mounts if path.startswith((f"{DATA}/", f"{RUN}/"))),
        "netns": _names(RUN / "netns"),
        "links": sorted(link for link in links if link.startswith("sv")),
        "bridges": sorted(link for link in links if link.startswith("br-")),
        "cgroups": sorted({path.name for path in Path("/sys/fs/cgroup").glob("*/shoal/*") if path.is_dir()}),
        "containers": _names(DATA / "containers"),
        "volumes": _names(DATA / "volumes"),
        "bundles": _names(RUN / "bundles"),
        "runtime": _names(RUN / "crun"),
        "monitors": sorted(path.read_text().strip() for path in (RUN / "m").glob("*/id")),
        "execs": _names(RUN / "x"),
        "ports": _ports("ip"),
        "ports to IPv6": _ports("ip6"),
        "relayed ports": _proxied(),
        "processes": _processes(),
    }


def _names(path: Path) -> list[str]:
    return sorted(os.listdir(path)) if path.is_dir() else []


def _links() -> list[str]:
    shown = subprocess.run(["ip", "-j", "link"], capture_output=True, check=True).stdout
    return [link["ifname"] for link in json.loads(shown)]


def _ports(family: str) -> list[int]:
    """Ports that rules of this family lead to containers."""
    shown = subprocess.run([sys.argv[1], "-j", "list", "ruleset"], capture_output=True, check=True).stdout
    maps = [
        entry["map"] for entry in json.loads(shown)["nftables"] if "map" in entry and entry["map"]["family"] == family
    ]
    return sorted(key for nft_map in maps if nft_map["name"] == "tcp_any" for key, _ in nft_map.get("elem", []))


def _proxied() -> list[int]:
    """Ports that are held or proxied on all IPv6 addresses."""
    rows = (line.split() for line in Path("/proc/net/tcp6").read_text().splitlines()[1:])
    return sorted({int(row[1][33:], 16) for row in rows if row[1].startswith("0" * 32) and row[3] == "0A"})


def _processes() -> list[int]:
    """Main processes of containers: all that sleep. (What the test starts.)"""
    found = []
    for path in Path("/proc").glob("[0-9]*/cmdline"):
        try:
            if path.read_bytes().startswith(b"sleep\0"):
                found.append(int(path.parent.name))
        except OSError:
            continue
    return sorted(found)


def settle(lab: Lab) -> None:
    """Wait for the links of containers that have ended: the kernel takes them apart after it answered. (None runs.)"""
    from tests.support.waiting import until

    command = ("sh", "-c", "ip -br link | grep -c ^sv")
    until(lambda: lab.run("m1", *command).stdout == "0\n", what="the links of ended containers to go")


def differences(lab: Lab, docker: Docker) -> list[str]:
    """Where records and reality differ, in words; empty when all is well."""
    from lab.paths import program

    real = json.loads(lab.run("m1", sys.executable, "-I", __file__, str(program("nft"))).stdout)
    listed = docker.http("GET", "/v1.24/containers/json?all=1").value
    containers = {
        container["Id"]: docker.http("GET", f"/v1.24/containers/{container['Id']}/json").value for container in listed
    }
    running = {key: container for key, container in containers.items() if container["State"]["Running"]}
    networks = docker.http("GET", "/v1.24/networks").value
    volumes = docker.http("GET", "/v1.24/volumes").value["Volumes"]
    endpoints = sorted(
        (key, name) for key, container in running.items() for name in container["NetworkSettings"]["Networks"]
    )
    members = sorted((key, network["Name"]) for network in networks for key in network["Containers"])
    settings = [container["NetworkSettings"] for container in running.values()]
    bindings = [
        (setting, binding) for setting in settings for ports in setting["Ports"].values() for binding in ports or ()
    ]
    six = [(bind_address, int(binding["HostPort"])) for bind_address, binding in bindings if binding["HostIp"] == "::"]
    reported: dict[str, Any] = {
        "mounts": [
            *(f"{DATA}/containers/{key}/merged" for key in running),
            *(f"{RUN}/netns/{n}" for n in real["netns"]),
        ],
        "bridges": [
            f"br-{network['Id'][:12]}" for network in networks if network["Name"] not in ("bridge", "host", "none")
        ],
        "cgroups": running,
        "containers": containers,
        "volumes": [volume["Name"] for volume in volumes],
        "runtime": running,
        "monitors": running,
        "execs": [],
        "ports": [int(binding["HostPort"]) for _, binding in bindings if binding["HostIp"] == "0.0.0.0"],
        "ports to IPv6": [
            port
            for container, port in six
            if any(place["GlobalIPv6Address"] for place in container["Networks"].values())
        ],
        "relayed ports": [port for _, port in six],
        "processes": [container["State"]["Pid"] for container in running.values()],
    }
    found = [f"{what}: said {sorted(s)}, real {real[what]}" for what, s in reported.items() if sorted(s) != real[what]]
    for what, count in (("netns", len(running)), ("links", len(endpoints))):
        if len(real[what]) != count:
            found.append(f"{what}: said {count}, real {real[what]}")
    if not set(running) <= set(real["bundles"]) <= set(containers):  # one is kept until the next start or the end
        found.append(f"bundles: of containers {sorted(containers)}, real {real['bundles']}")
    if endpoints != members:
        found.append(f"endpoints: containers say {endpoints}, networks say {members}")
    return found


if __name__ == "__main__":
    json.dump(look(), sys.stdout)
