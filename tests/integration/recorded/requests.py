"""The fixed list of requests, by noun. Each begins on an engine that has busybox and what it made itself."""

import time
from collections.abc import Callable
from typing import Any

from tests.integration.recorded.play import Play, archive
from tests.integration.recorded.refusals import refusals
from tests.plugin_archive import archive as plugin
from tests.support.waiting import until

DOCKERFILE = (
    "FROM busybox",
    "ARG WORD=none",
    "LABEL a=b",
    "ENV A=b",
    "WORKDIR /work",
    "RUN echo $WORD; echo new >/new",
    "COPY f /f",
    "ADD f /g",
    "USER 7",
    "EXPOSE 80",
    "VOLUME /v",
    "STOPSIGNAL SIGINT",
    "HEALTHCHECK --interval=1h CMD true",
    "ONBUILD RUN true",
    'ENTRYPOINT ["sh", "-c"]',
    "CMD cat /f",
)
KINDS = {"kinds": True}
OF_THE_MACHINE = {
    "Arch", "Architecture", "BridgeNfIp6tables", "BridgeNfIptables", "DriverStatus[0][1]", "GoVersion", "HttpProxy",
    "HttpsProxy", "ID", "KernelMemory", "KernelVersion", "MemTotal", "NCPU", "NFd", "NGoroutines", "Name", "NoProxy",
    "OomKillDisable", "OperatingSystem", "SwapLimit",
}  # fmt: skip

OF_A_NODE = {"Description", "[0].Description"}

FULL: dict[str, Any] = {
    "Image": "busybox",
    "Cmd": ["sh", "-c", "echo out; echo err >&2; echo new >/new; exec sleep 1000"],
    "Hostname": "host",
    "Domainname": "example",
    "User": "0:0",
    "Env": ["A=b"],
    "Labels": {"tier": "web"},
    "WorkingDir": "/tmp",
    "ExposedPorts": {"80/tcp": {}, "90/udp": {}},
    "Volumes": {"/anonymous": {}},
    "StopSignal": "SIGINT",
    "Healthcheck": {"Test": ["CMD", "true"], "Interval": 3_600_000_000_000, "Timeout": 1_000_000_000, "Retries": 2},
    "HostConfig": {
        "Binds": ["/etc:/bound:ro", "data:/data"],
        "PortBindings": {"80/tcp": [{"HostPort": "8080"}], "90/udp": [{"HostIp": "127.0.0.1", "HostPort": "9090"}]},
        "Memory": 64 << 20,
        "MemorySwap": 128 << 20,
        "MemoryReservation": 32 << 20,
        "CpuShares": 200,
        "CpuQuota": 50_000,
        "CpusetCpus": "0",
        "PidsLimit": 100,
        "CpuPercent": 10,
        "OomScoreAdj": 100,
        "CapAdd": ["NET_ADMIN"],
        "CapDrop": ["MKNOD"],
        "Dns": ["10.9.9.9"],
        "DnsSearch": ["corp"],
        "DnsOptions": ["ndots:2"],
        "ExtraHosts": ["alias:10.1.1.1"],
        "GroupAdd": ["7"],
        "Devices": [{"PathOnHost": "/dev/zero", "PathInContainer": "/dev/odd", "CgroupPermissions": "r"}],
        "Ulimits": [{"Name": "nofile", "Soft": 100, "Hard": 200}],
        "Sysctls": {"net.ipv4.ip_forward": "1"},
        "Tmpfs": {"/small": "size=1m"},
        "ShmSize": 4 << 20,
        "SecurityOpt": ["no-new-privileges"],
        "LogConfig": {"Type": "json-file", "Config": {"max-size": "1m"}},
        "RestartPolicy": {"Name": "on-failure", "MaximumRetryCount": 3},
    },
}


def containers(ask: Play) -> None:
    began = time.time()
    ask("POST", "/containers/create", FULL, name="full")
    ask("POST", "/containers/create", {"Image": "busybox", "Cmd": ["sh", "-c", "exit 3"]}, name="short")
    ask("GET", "/containers/full/json", note="created")
    ask("GET", "/containers/short/json", note="created")
    ask("POST", "/containers/full/start")
    ask("POST", "/containers/full/start", note="again")
    ask("POST", "/containers/short/start")
    ask("POST", "/containers/short/wait")
    written = {"Path": "/new", "Kind": 1}
    until(lambda: written in (ask.quietly("GET", "/containers/full/changes") or ()), what="its file")
    ask("GET", "/containers/full/json", size=1)
    ask("GET", "/containers/short/json", note="ended")
    ask("GET", "/containers/json", all=1, size=1)
    ask("GET", "/containers/json", filters={"label": ["tier=web"], "status": ["running"]})
    ask("GET", "/containers/full/top", told=KINDS)
    ask("GET", "/containers/full/top", ps_args="-o pid,args", told=KINDS)
    ask("GET", "/containers/full/stats", stream=0, told=KINDS)
    ask("GET", "/containers/full/changes")
    ask("GET", "/containers/full/logs", stdout=1, timestamps=1)
    ask("GET", "/containers/full/logs", stderr=1, tail=1)
    ask("HEAD", "/containers/full/archive", path="/new")
    ask("PUT", "/containers/full/archive", archive(f="text"), path="/tmp")
    ask("POST", "/containers/full/update", {"Memory": 96 << 20, "MemorySwap": 192 << 20})
    ask("POST", "/containers/full/resize", h=20, w=30)
    ask("POST", "/containers/full/pause")
    ask("POST", "/containers/full/pause", note="again")
    ask("POST", "/containers/full/exec", {"Cmd": ["true"]}, note="paused")
    ask("POST", "/containers/full/unpause")
    ask("POST", "/containers/short/rename", name="brief")
    ask("POST", "/containers/brief/rename", name="full")
    ask("POST", "/containers/create", {"Image": "busybox"}, name="full", note="the name is taken")
    ask("POST", "/containers/create", {"Image": "nothing-like-this"})
    ask("POST", "/containers/create", {"Image": "busybox", "HostConfig": {"Memory": 1}}, note="too little memory")
    ask("POST", "/containers/create", b"no json", note="no JSON")
    ask("POST", "/containers/brief/kill")
    ask("POST", "/containers/full/kill", signal="ODD")
    ask("GET", "/containers/full/logs", note="no stream")
    for method, path in (
        ("GET", "/json"),
        ("POST", "/start"),
        ("POST", "/wait"),
        ("GET", "/logs?stdout=1"),
        ("DELETE", ""),
    ):
        ask(method, f"/containers/absent{path}")
    ask("DELETE", "/containers/full")
    ask("POST", "/containers/full/stop", t=0)
    ask("POST", "/containers/full/stop", t=0, note="again")
    ask("DELETE", "/containers/full", v=1, note="stopped")
    ask("DELETE", "/containers/brief")
    ask("GET", "/events", since=began, until=time.time(), filters={"type": ["container"], "container": ["full"]})


def execs(ask: Play) -> None:
    ask.quietly("POST", "/containers/create", {"Image": "busybox", "Cmd": ["sleep", "1000"]}, name="box")
    ask("POST", "/containers/box/exec", {"Cmd": ["true"]}, note="not running")
    ask.quietly("POST", "/containers/box/start")
    wish = {"Cmd": ["sh", "-c", "echo out; echo err >&2; exit 3"], "AttachStdout": True, "User": "7"}
    made = ask("POST", "/containers/box/exec", wish | {"Privileged": True, "DetachKeys": "ctrl-a"}).value["Id"]
    ask("GET", f"/exec/{made}/json", note="created")
    ask("POST", f"/exec/{made}/start", {"Detach": False, "Tty": False})
    ask("POST", f"/exec/{made}/start", {}, note="again")
    ask("GET", f"/exec/{made}/json", note="ended")
    ask("GET", "/containers/box/json")
    ask("POST", "/containers/box/exec", {"Cmd": []}, note="no command")
    ask("POST", "/containers/absent/exec", {"Cmd": ["true"]})
    ask("GET", "/exec/absent/json")
    ask("POST", "/exec/absent/start", {})
    ask("POST", "/exec/absent/resize", h=1, w=1)


def images(ask: Play) -> None:
    began = time.time()
    ask("GET", "/images/json", note="busybox alone")
    ask("GET", "/images/busybox/json")
    ask("GET", "/images/busybox/history")
    context = archive(Dockerfile="\n".join(DOCKERFILE), f="text")
    ask("POST", "/build", context, t="made:one", labels={"c": "d"})
    ask("POST", "/build", context, t="made:two", labels={"c": "d"})
    ask("POST", "/build", archive(Dockerfile="FROM busybox\nRUN exit 3\n"))
    ask("POST", "/build", archive(Dockerfile="FROM busybox\nODD\n"), note="no instruction")
    ask("POST", "/build", archive(f="text"), note="no Dockerfile")
    ask("GET", "/images/made:one/json")
    ask("GET", "/images/made:one/history")
    ask("GET", "/images/json", all=1)
    ask("GET", "/images/json", filters={"label": ["a=b"]})
    ask("GET", "/images/json", filters={"odd": ["1"]})
    ask.quietly("POST", "/containers/create", {"Image": "made:one", "Cmd": ["true"]}, name="box")
    ask("POST", "/commit", {"Env": ["B=c"]}, container="box", repo="kept", comment="why", author="who")
    ask("GET", "/images/kept/json")
    ask("POST", "/images/made:one/tag", repo="other", tag="three")
    ask("POST", "/images/made:one/tag", repo="NO", tag="three")
    ask("POST", "/images/absent/tag", repo="other")
    ask("GET", "/images/absent/json")
    ask("GET", "/images/absent/history")
    ask("GET", "/images/search")
    ask("POST", "/images/create", fromImage="127.0.0.1:9/absent", tag="x")
    ask("POST", "/images/load", archive(f="text"), note="no image")
    ask("DELETE", "/images/absent")
    ask("DELETE", "/images/made:two")
    ask("DELETE", "/images/busybox", note="in use")
    ask("DELETE", "/containers/box")
    ask("DELETE", "/images/kept")
    ask("DELETE", "/images/other:three")
    ask("DELETE", "/images/made:one")
    ask("GET", "/events", since=began, until=time.time(), filters={"type": ["image"]})


def networks(ask: Play) -> None:
    began = time.time()
    ask("GET", "/networks")
    ask("GET", "/networks/bridge")
    ipam = {
        "Driver": "default",
        "Config": [{"Subnet": "10.78.0.0/24", "IPRange": "10.78.0.128/25", "Gateway": "10.78.0.1"}],
    }
    options = {"com.docker.network.bridge.name": "blue0"}
    wish = {
        "Name": "blue",
        "Driver": "bridge",
        "IPAM": ipam,
        "Options": options,
        "Labels": {"a": "b"},
        "Internal": True,
    }
    ask("POST", "/networks/create", wish | {"CheckDuplicate": True})
    ask("POST", "/networks/create", {"Name": "blue", "CheckDuplicate": True}, note="again")
    ask("POST", "/networks/create", {"Name": "red"}, note="red")
    ask.quietly("POST", "/containers/create", {"Image": "busybox", "Cmd": ["sleep", "1000"]}, name="box")
    ask.quietly("POST", "/containers/box/start")
    endpoint = {"IPAMConfig": {"IPv4Address": "10.78.0.9"}, "Aliases": ["nick"]}
    ask("POST", "/networks/blue/connect", {"Container": "box", "EndpointConfig": endpoint})
    ask("POST", "/networks/blue/connect", {"Container": "box"}, note="again")
    ask("POST", "/networks/blue/connect", {"Container": "absent"}, note="nobody")
    ask("GET", "/networks/blue")
    ask("GET", "/networks", filters={"type": ["custom"]})
    ask("GET", "/networks", filters={"odd": ["1"]})
    ask("GET", "/containers/box/json")
    ask("DELETE", "/networks/blue", note="in use")
    ask("POST", "/networks/blue/disconnect", {"Container": "box"})
    ask("POST", "/networks/blue/disconnect", {"Container": "box"}, note="again")
    ask("DELETE", "/networks/blue")
    ask("DELETE", "/networks/red")
    ask("DELETE", "/networks/bridge")
    ask("GET", "/networks/absent")
    ask("DELETE", "/networks/absent")
    ask("POST", "/networks/create", {"Name": ""}, note="no name")
    ask("POST", "/networks/create", {"Name": "odd", "Driver": "odd"}, note="no driver")
    overlapping = {"Name": "odd", "IPAM": {"Config": [{"Subnet": "odd"}]}}
    ask("POST", "/networks/create", overlapping, note="no subnet")
    ask("GET", "/events", since=began, until=time.time(), filters={"type": ["network"], "network": ["blue"]})


def volumes(ask: Play) -> None:
    began = time.time()
    ask("GET", "/volumes", note="none")
    ask("POST", "/volumes/create", {"Name": "data", "Labels": {"a": "b"}})
    ask("POST", "/volumes/create", {"Name": "data"}, note="again")
    ask("POST", "/volumes/create", {}, note="no name")
    ask(
        "POST",
        "/volumes/create",
        {"Name": "small", "DriverOpts": {"type": "tmpfs", "device": "tmpfs", "o": "size=1m"}},
        note="small",
    )
    ask("POST", "/volumes/create", {"Name": "a/b"}, note="odd name")
    ask("POST", "/volumes/create", {"Name": "odd", "DriverOpts": {"odd": "1"}}, note="odd option")
    ask("GET", "/volumes/data")
    ask("GET", "/volumes/small")
    ask("GET", "/volumes", filters={"name": ["data"]})
    ask("GET", "/volumes", filters={"odd": ["1"]})
    ask("GET", "/volumes/absent")
    ask("DELETE", "/volumes/absent")
    ask.quietly("POST", "/containers/create", {"Image": "busybox", "HostConfig": {"Binds": ["data:/d"]}}, name="box")
    ask("GET", "/volumes", filters={"dangling": ["true"], "name": ["small"]})
    ask("DELETE", "/volumes/data", note="in use")
    ask.quietly("DELETE", "/containers/box")
    ask("DELETE", "/volumes/data")
    ask("GET", "/events", since=began, until=time.time(), filters={"type": ["volume"], "volume": ["data"]})


def engine(ask: Play) -> None:
    ask("GET", "/_ping", told={"heads": True})
    ask("GET", "/version", told={"vary": OF_THE_MACHINE})
    ask("GET", "/info", told={"vary": OF_THE_MACHINE})
    ask("GET", "/absent")
    ask("POST", "/auth", {"username": "a", "password": "b", "serveraddress": "127.0.0.1:9"})
    ask("GET", "/events", since="odd", until="odd", note="odd times")
    ask("GET", "/events", filters="odd", note="odd filters")
    for method, path in (
        ("GET", "/swarm"),
        ("GET", "/nodes"),
        ("GET", "/services"),
        ("GET", "/tasks"),
        ("POST", "/swarm/leave"),
    ):
        ask(method, path)


def plugins(ask: Play) -> None:
    ask("GET", "/plugins", note="none")
    ask("POST", "/plugins/create", plugin(Mounts=[], Entrypoint=["/absent"]), name="own/vols")
    ask("POST", "/plugins/create", plugin(Mounts=[], Entrypoint=["/absent"]), name="own/vols", note="again")
    ask("POST", "/plugins/create", archive(f="text"), name="own/odd")
    ask("GET", "/plugins")
    ask("GET", "/plugins/own/vols")
    ask("POST", "/plugins/own/vols/set", ["FAIL=1"])
    ask("POST", "/plugins/own/vols/set", ["FIXED=2"], note="not settable")
    ask("POST", "/plugins/own/vols/disable")
    ask("POST", "/plugins/own/vols/enable")
    ask("DELETE", "/plugins/own/vols")
    for method, path in (("GET", ""), ("POST", "/enable"), ("POST", "/disable"), ("POST", "/set"), ("DELETE", "")):
        ask(method, f"/plugins/absent{path}", [] if path == "/set" else None)
    ask("POST", "/plugins/pull", name="127.0.0.1:9/absent")


SERVICE: dict[str, Any] = {
    "Name": "web",
    "Labels": {"a": "b"},
    "TaskTemplate": {
        "ContainerSpec": {
            "Image": "busybox",
            "Labels": {"c": "d"},
            "Command": ["sleep"],
            "Args": ["1000"],
            "Env": ["A=b"],
            "Dir": "/tmp",
            "User": "7",
            "Mounts": [{"Type": "volume", "Source": "data", "Target": "/d", "VolumeOptions": {"Labels": {"e": "f"}}}],
            "StopGracePeriod": 1_000_000_000,
        },
        "Resources": {"Limits": {"MemoryBytes": 64 << 20}, "Reservations": {"NanoCPUs": 1_000_000}},
        "RestartPolicy": {"Condition": "any", "Delay": 1_000_000_000, "MaxAttempts": 3},
        "Placement": {"Constraints": ["node.role == manager"]},
        "LogDriver": {"Name": "json-file", "Options": {"max-size": "1m"}},
    },
    "Mode": {"Replicated": {"Replicas": 1}},
    "UpdateConfig": {"Parallelism": 2, "Delay": 1_000_000_000, "FailureAction": "pause"},
    "EndpointSpec": {"Mode": "vip", "Ports": [{"Protocol": "tcp", "TargetPort": 80, "PublishedPort": 8080}]},
    "Networks": [{"Target": "over"}],
}


def swarm(ask: Play) -> None:
    """The last noun: an engine that has been in a swarm says so."""
    ask("POST", "/swarm/init", {"ListenAddr": "127.0.0.1", "AdvertiseAddr": "127.0.0.1"})
    ask("POST", "/swarm/init", {"ListenAddr": "127.0.0.1", "AdvertiseAddr": "127.0.0.1"}, note="again")
    until(lambda: ask.quietly("GET", "/nodes")[0]["Status"]["State"] == "ready", what="the node")
    ask("POST", "/swarm/leave")
    ask("GET", "/swarm", told={"vary": {"JoinTokens"}})
    node = ask("GET", "/nodes", told={"vary": OF_A_NODE}).value[0]["ID"]
    ask("GET", f"/nodes/{node}", told={"vary": OF_A_NODE})
    ask("POST", "/networks/create", {"Name": "over", "Driver": "overlay"})
    ask("GET", "/networks/over", note="unused")
    ask("POST", "/services/create", SERVICE)
    ask("POST", "/services/create", SERVICE, note="again")
    ask("POST", "/services/create", {"Name": "odd/name", "TaskTemplate": {}}, note="odd name")
    until(lambda: ask.quietly("GET", "/tasks")[0]["Status"]["State"] == "running", what="the task")
    service = ask("GET", "/services/web").value
    ask("GET", "/services", filters={"name": ["web"]})
    task = ask("GET", "/tasks").value[0]
    ask("GET", f"/tasks/{task['ID']}")
    container = task["Status"]["ContainerStatus"]["ContainerID"]
    ask("GET", f"/containers/{container}/json", told={"vary": {"HostConfig.PidsLimit"}})
    ask("GET", "/containers/json")
    ask("GET", "/networks/over")
    ask("GET", "/networks", filters={"driver": ["overlay"]})
    ask("GET", "/info", told={"vary": OF_THE_MACHINE})
    scaled = SERVICE | {"Mode": {"Replicated": {"Replicas": 0}}}
    ask("POST", "/services/web/update", scaled, note="no version")
    ask("POST", "/services/web/update", scaled, version=1)
    ask.quietly("POST", "/services/web/update", scaled, version=service["Version"]["Index"])
    ask("DELETE", "/networks/over", note="in use")
    ask("DELETE", "/services/web")
    for noun in ("nodes", "services", "tasks"):
        ask("GET", f"/{noun}/absent")
    ask("DELETE", "/services/absent")
    ask("DELETE", f"/nodes/{node}")
    ask("POST", "/swarm/leave", force=1)


NOUNS: dict[str, Callable[[Play], None]] = {
    "containers": containers,
    "refusals": refusals,
    "execs": execs,
    "images": images,
    "networks": networks,
    "volumes": volumes,
    "plugins": plugins,
    "engine": engine,
    "swarm": swarm,
}
