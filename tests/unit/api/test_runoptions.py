"""Labels that give services what only `docker run` has."""

import pytest

from api.errors import Forbidden, InvalidArgument
from api.rules.labels.runoptions import apply
from api.types.container import DeviceMapping, HostConfig
from api.types.objects import Task
from api.types.swarm import ContainerSpec, ResourceRequirements, Resources, ServiceSpec, TaskSpec
from manager.labels.validate import check_labels
from worker.engine.containers.config import hostconfig
from worker.engine.runtime import users
from worker.exec.containerconfig import create_body


def test_each_option_is_that_of_docker_run() -> None:
    host = HostConfig(ipc_mode="private", security_opt=["no-new-privileges"])
    labels = {
        "shoal.run.privileged": "true",
        "shoal.run.devices": "/dev/ttyUSB0, /dev/sda:/dev/xvda:r,/dev/sdb:rw",
        "shoal.run.device-cgroup-rules": "c 188:* rmw",
        "shoal.run.shm-size": "256m",
        "shoal.run.security-opt": "apparmor=unconfined",
        "shoal.run.pid": "host",
        "shoal.run.ipc": "host",
        "shoal.run.memory-swap": "-1",
        "shoal.run.group-add": "dialout,44",
        "shoal.run.cgroup-parent": "batch",
        "com.example": "other",
    }
    apply(labels, host)
    assert (host.privileged, host.shm_size, host.memory_swap, host.cgroup_parent) == (True, 256 << 20, -1, "batch")
    assert (host.pid_mode, host.ipc_mode, host.group_add) == ("host", "host", ["dialout", "44"])
    assert host.security_opt == ["no-new-privileges", "apparmor=unconfined"]
    assert host.device_cgroup_rules == ["c 188:* rmw"]
    assert host.devices == [
        DeviceMapping(path_on_host=source, path_in_container=target, cgroup_permissions=rights)
        for source, target, rights in (
            ("/dev/ttyUSB0", "/dev/ttyUSB0", "rwm"),
            ("/dev/sda", "/dev/xvda", "r"),
            ("/dev/sdb", "/dev/sdb", "rw"),
        )
    ]


@pytest.mark.parametrize(
    ("name", "value", "why"),
    [
        ("privilege", "true", "is unknown: expected one of privileged, devices"),
        ("privileged", "yes", "'yes' is neither true nor false"),
        ("devices", "ttyUSB0", "not a device (examples: /dev/ttyUSB0"),
        ("devices", "/dev/sda:/dev/xvda:rx", "not a device"),
        ("shm-size", "much", "not a size (example: 64m)"),
        ("pid", "container:x", "the only value is host"),
    ],
)
def test_a_wrong_option_is_refused_with_the_valid_form(name: str, value: str, why: str) -> None:
    with pytest.raises(InvalidArgument, match=f"label shoal.run.{name}") as caught:
        check_labels(service({f"shoal.run.{name}": value}))
    assert why in caught.value.message


def test_a_node_that_does_not_allow_options_refuses_the_task() -> None:
    spec = TaskSpec(container_spec=ContainerSpec(image="busybox"))
    task = Task(id="t", spec=spec, labels={"shoal.run.privileged": "true"})
    with pytest.raises(Forbidden, match="--allow-service-options"):
        create_body(task)
    assert create_body(task, options=True).host_config.privileged


def service(labels, memory=0, sysctls=None):
    resources = ResourceRequirements(limits=Resources(memory_bytes=memory))
    template = TaskSpec(container_spec=ContainerSpec(image="busybox", sysctls=sysctls or {}), resources=resources)
    return ServiceSpec(name="web", labels=labels, task_template=template)


def run_on_node(spec):
    """The engine's checks between a task and its start, for an image that has the group `dialout`."""
    host = create_body(Task(id="t", spec=spec.task_template, labels=spec.labels), options=True).host_config
    hostconfig.normalise(host, [0])
    hostconfig.check_options(host)
    hostconfig.precheck(host)
    users.resolve("", "", "dialout:x:20:", host.group_add or [])


VALID = {
    "security-opt": [
        "no-new-privileges",
        "no-new-privileges:true, writable-cgroups=0",
        "apparmor:custom,label=disable",
        "seccomp=unconfined",
        "seccomp=builtin",
        'seccomp={"defaultAction":"SCMP_ACT_ALLOW"}',
        "",
    ],
    "device-cgroup-rules": ["c 188:* rmw", "a *:* r, b  8:4294967295 m"],
    "devices": ["/dev/sda:r"],
    "group-add": ["dialout,0,2147483647"],
    "cgroup-parent": ["", "a/b.slice", "../up"],
    "memory-swap": ["-1", "0", "64m", "1g"],
    "ipc": ["host"],
}
INVALID = {
    "security-opt": [
        "nonsense",
        "no-new-privileges,nonsense=1",
        "no-new-privileges=yes",
        "apparmor=",
        "systempaths=unconfined",
        "seccomp=/etc/profile.json",
        "seccomp={}",
        "seccomp=[]",
        'seccomp={"defaultAction":"SCMP_ACT_ALLOW","syscalls":[]}',
    ],
    "device-cgroup-rules": ["nonsense", "x 1:1 r", "c 188 r", "c 1:1", "c 1:1 x", "c a:1 r", "c 1:4294967296 r"],
    "devices": ["/dev/a\0", f"/dev/sda:/{'x' * 256}", "/x" * 2048],
    "group-add": ["-1", "2147483648", "9" * 30, "a:b"],
    "cgroup-parent": ["a\nb", "x" * 256],
    "memory-swap": ["63m"],
}


def specs(values):
    pairs = [(name, value) for name, some in values.items() for value in some]
    return [pytest.param(service({f"shoal.run.{n}": v}, 64 << 20), id=f"{n}={v[:30]!r}") for n, v in pairs]


@pytest.mark.parametrize("spec", specs(VALID))
def test_the_manager_accepts_the_run_options_that_a_node_accepts(spec):
    run_on_node(spec)
    check_labels(spec)


@pytest.mark.parametrize(
    "spec",
    [
        *specs(INVALID),
        service({"shoal.run.memory-swap": "1g"}),
        service({"shoal.run.ipc": "host"}, sysctls={"kernel.shmmax": "1"}),
    ],
)
def test_the_manager_refuses_run_options_that_every_node_would_refuse(spec):
    with pytest.raises(InvalidArgument):
        run_on_node(spec)
    with pytest.raises(InvalidArgument, match=f"label {next(iter(spec.labels))}: "):
        check_labels(spec)
