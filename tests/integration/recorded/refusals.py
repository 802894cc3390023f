"""Wishes that make no sense, or only half of it: what a client of API 1.24 is told of them."""

from typing import Any

from tests.integration.recorded.play import Play

CONFIGS: dict[str, dict[str, Any]] = {
    "an image in capitals": {"Image": "UPPER"},
    "no image": {"Image": ""},
    "an image by an unknown digest": {"Image": "sha256:" + "0" * 64},
    "a relative volume": {"Volumes": {"relative": {}}},
    "a port of no protocol": {"ExposedPorts": {"80/odd": {}}},
    "a port that is none": {"ExposedPorts": {"odd": {}}},
    "a hardware address that is none": {"MacAddress": "odd"},
    "a signal that is none": {"StopSignal": "ODD"},
    "a relative directory": {"WorkingDir": "relative"},
    "a host name that is none": {"Hostname": "odd name"},
    "a variable without a name": {"Env": ["=b"]},
    "a health check in the past": {"Healthcheck": {"Test": ["CMD", "true"], "Interval": -1}},
    "two networks": {"NetworkingConfig": {"EndpointsConfig": {"one": {}, "two": {}}}},
    "an address on the default network": {
        "NetworkingConfig": {"EndpointsConfig": {"bridge": {"IPAMConfig": {"IPv4Address": "10.1.1.1"}}}}
    },
}
HOST_CONFIGS: dict[str, dict[str, Any]] = {
    "memory as text": {"Memory": "64m"},
    "swap without memory": {"MemorySwap": 64 << 20},
    "less swap than memory": {"Memory": 64 << 20, "MemorySwap": 32 << 20},
    "more reserved than there is": {"Memory": 32 << 20, "MemoryReservation": 64 << 20},
    "swappiness": {"MemorySwappiness": 101},
    "no killer and no limit": {"OomKillDisable": True},
    "a CPU period": {"CpuPeriod": 10},
    "a CPU quota": {"CpuQuota": 10},
    "a set of CPUs": {"CpusetCpus": "a-b"},
    "for Windows": {"CpuPercent": 10},
    "a weight": {"BlkioWeight": 5},
    "a bind without a place": {"Binds": ["/etc"]},
    "a relative bind": {"Binds": ["./a:/b"]},
    "a bind of an odd mode": {"Binds": ["a:/b:odd"]},
    "a bind over everything": {"Binds": ["/etc:/"]},
    "two binds at one place": {"Binds": ["a:/b", "c:/b"]},
    "volumes from nobody": {"VolumesFrom": ["absent"]},
    "an odd port": {"PortBindings": {"odd": [{}]}},
    "a port too high": {"PortBindings": {"80/tcp": [{"HostPort": "99999"}]}},
    "a port at no address": {"PortBindings": {"80/tcp": [{"HostIp": "odd", "HostPort": "80"}]}},
    "a name server": {"Dns": ["odd"]},
    "a host without an address": {"ExtraHosts": ["odd"]},
    "the network of an empty name": {"NetworkMode": "container:"},
    "links to nobody": {"Links": ["absent:a"]},
    "odd IPC": {"IpcMode": "odd"},
    "odd processes": {"PidMode": "odd"},
    "an odd UTS": {"UTSMode": "odd"},
    "odd users": {"UsernsMode": "odd"},
    "an odd capability": {"CapAdd": ["ODD"]},
    "odd security": {"SecurityOpt": ["odd"]},
    "an odd option of storage": {"StorageOpt": {"odd": "1"}},
    "a relative tmpfs": {"Tmpfs": {"x": ""}},
    "an odd tmpfs": {"Tmpfs": {"/x": "odd"}},
    "shared memory": {"ShmSize": -1},
    "a soft limit above the hard one": {"Ulimits": [{"Name": "nofile", "Soft": 2, "Hard": 1}]},
    "an odd restart policy": {"RestartPolicy": {"Name": "odd"}},
    "restarts counted and always": {"RestartPolicy": {"Name": "always", "MaximumRetryCount": 3}},
    "an odd runtime": {"Runtime": "odd"},
    "isolation": {"Isolation": "hyperv"},
    "an odd log driver": {"LogConfig": {"Type": "odd"}},
    "an odd log option": {"LogConfig": {"Type": "json-file", "Config": {"odd": "1"}}},
    "a score": {"OomScoreAdj": 2000},
    "a typed mount of nothing": {"Mounts": [{"Type": "bind", "Source": "/absent", "Target": "/x"}]},
    "processor time twice": {"NanoCpus": 500_000_000, "CpuQuota": 50_000},
    "a graphics card": {"DeviceRequests": [{"Count": -1, "Capabilities": [["gpu"]]}]},
}


def refusals(ask: Play) -> None:
    for note, config in CONFIGS.items():
        ask("POST", "/containers/create", {"Image": "busybox"} | config, note=note)
    for note, host in HOST_CONFIGS.items():
        ask("POST", "/containers/create", {"Image": "busybox", "HostConfig": host}, note=note)
