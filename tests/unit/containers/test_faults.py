"""A request with two faults: the first in dockerd's order is told. Programs react to some of them."""

from itertools import combinations
from typing import Any

import pytest

from api.errors import ShoalError
from api.types.container import Empty, HealthConfig, LogConfig, NetworkingConfig, RestartPolicy, UpdateBody
from api.types.endpoint import EndpointSettings, PortBinding
from api.types.mount import Mount
from tests.unit.containers.conftest import Bench

FAULTS: tuple[tuple[dict[str, Any], str], ...] = (
    # What excludes each other.
    ({"network_mode": "container:"}, "invalid container format"),
    ({"network_mode": "container:x", "dns": ["192.0.2.1"]}, "dns and the network mode"),
    ({"network_mode": "container:x", "exposed_ports": {"80/tcp": Empty()}}, "port exposing and the container type"),
    ({"uts_mode": "host", "hostname": "h", "network_mode": "bridge"}, "hostname and the UTS mode"),
    ({"isolation": "odd"}, "invalid isolation"),
    ({"cpu_realtime_period": 5, "cpu_realtime_runtime": 6}, "real-time"),
    # What no host can do.
    ({"working_dir": "odd"}, "needs to be an absolute path"),
    ({"stop_signal": "ODD"}, "invalid signal"),
    ({"env": ["=odd"]}, "invalid environment variable"),
    ({"healthcheck": HealthConfig(interval=5)}, "Interval in Healthcheck"),
    ({"auto_remove": True, "restart_policy": RestartPolicy(name="always")}, "can't create 'AutoRemove' container"),
    ({"mounts": [Mount(type="odd", target="/m")]}, "mount type unknown"),
    ({"mounts": [Mount(type="bind", source="/no/such", target="/m")]}, "bind source path does not exist"),
    (
        {"port_bindings": {"80/tcp": [PortBinding(host_port="99999")]}, "network_mode": "bridge"},
        "invalid port specification",
    ),
    ({"restart_policy": RestartPolicy(name="odd")}, "invalid restart policy"),
    ({"cap_add": ["ODD"]}, "unknown capability"),
    ({"annotations": {"": "odd"}}, "invalid Annotations"),
    # What this host can't do.
    ({"memory": 5}, "Minimum memory limit"),
    ({"memory_swappiness": 101}, "swappiness"),
    ({"memory_reservation": 5}, "Minimum memory reservation"),
    ({"cpu_period": 5}, "CPU cfs period"),
    ({"cpu_quota": 5}, "CPU cfs quota"),
    ({"cpuset_cpus": "5000"}, "Requested CPUs are not available"),
    ({"ipc_mode": "odd"}, "invalid IPC mode"),
    ({"pid_mode": "odd"}, "invalid PID mode"),
    ({"shm_size": -1}, "SHM size"),
    ({"uts_mode": "odd"}, "invalid UTS mode"),
    ({"oom_score_adj": 5000}, "oom score adj"),
    ({"runtime": "odd"}, "invalid runtime name"),
    ({"tmpfs": {"odd": ""}}, "mount path must be absolute"),
    ({"cgroupns_mode": "odd"}, "invalid cgroup namespace mode"),
    # What is not there, or taken.
    ({"image": "nosuch"}, "No such image"),
    ({"networking_config": NetworkingConfig(endpoints_config={"bridge": EndpointSettings(mac_address="odd")})}, "MAC"),
    ({"ipc_mode": "container:nosuch"}, "No such container: nosuch"),
    ({"log_config": LogConfig(type="odd")}, 'plugin "odd" not found'),
    ({"name": "-odd"}, "Invalid container name"),
    ({"name": "taken"}, "is already in use"),
    ({"security_opt": ["odd=1"]}, "--security-opt"),
    ({"storage_opt": {"odd": "1"}}, "Unknown option odd"),
    ({"volumes_from": ["absent"]}, "No such container: absent"),
    ({"binds": ["/x:/y:odd"]}, "invalid mode"),
    ({"links": ["gone:db"], "network_mode": "bridge"}, "could not get container for gone"),
    # What dockerd leaves to the start.
    ({"userns_mode": "odd"}, "invalid user namespace mode"),
    ({"log_config": LogConfig(type="json-file", config={"max-size": "odd"})}, "invalid value for max-size"),
    ({"tmpfs": {"/t": "odd"}}, "Invalid tmpfs option"),
)
"""Fields of a request, and what is said of them, in dockerd's order. Faults of the same field are never combined."""
_OF_BODY = {
    *("working_dir", "stop_signal", "env", "healthcheck", "hostname", "exposed_ports", "networking_config"),
    *("image", "name"),
}


async def refusal_message(bench: Bench, fields: dict[str, Any]) -> str:
    """Why a container with these settings can't be."""
    host = {name: value for name, value in fields.items() if name not in _OF_BODY}
    with pytest.raises(ShoalError) as caught:
        await bench.create(host=host, **{name: value for name, value in fields.items() if name in _OF_BODY})
    return caught.value.message


async def test_of_two_faults_the_first_in_dockerds_order_is_reported(bench: Bench) -> None:
    await bench.create("taken")
    for fields, text in FAULTS:
        assert text in await refusal_message(bench, fields)
    for (fields, text), (later, _) in combinations(FAULTS, 2):
        if not fields.keys() & later.keys():
            assert text in await refusal_message(bench, later | fields), f"{fields} and {later}"


async def test_an_impossible_update_is_reported_before_a_container_that_is_not_there(bench: Bench) -> None:
    for body, text in (
        (UpdateBody(restart_policy=RestartPolicy(name="odd")), "invalid restart policy"),
        (UpdateBody(memory=5), "Minimum memory limit"),
        (UpdateBody(cpuset_cpus="5000"), "Requested CPUs are not available"),
        (UpdateBody(memory_swap=64 << 20), "No such container: nosuch"),
        (UpdateBody(cpu_shares=-1), "No such container: nosuch"),
        (UpdateBody(blkio_weight=5), "No such container: nosuch"),
    ):
        with pytest.raises(ShoalError, match=text):
            await bench.containers.update("nosuch", body)
