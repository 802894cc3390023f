"""A task's spec as the engine's create request."""

import pytest
from msgspec.structs import replace

from api.errors import InvalidArgument
from api.types.container import CreateBody, Empty, HealthConfig, LogConfig
from api.types.container import Ulimit as EngineUlimit
from api.types.endpoint import PortBinding
from api.types.genericresource import counted_resource, named_resource
from api.types.mount import Mount as EngineMount
from api.types.objects import Endpoint, NetworkAttachment, Task
from api.types.swarm import (
    BindOptions,
    ContainerSpec,
    DNSConfig,
    Driver,
    HealthCheck,
    Mount,
    NetworkAttachmentConfig,
    PortConfig,
    Privileges,
    ResourceRequirements,
    Resources,
    SeccompOptions,
    TaskSpec,
    TmpfsOptions,
    Ulimit,
    VolumeOptions,
)
from worker.exec.containerconfig import create_body, named_volumes


def task(container: ContainerSpec, **rest: object) -> Task:
    spec = TaskSpec(container_spec=container, **rest)  # type: ignore[arg-type]
    return Task(id="t1", service_id="s1", service_name="web", slot=2, node_id="n1", spec=spec)


def body(container: ContainerSpec, **rest: object) -> CreateBody:
    return create_body(task(container, **rest))


def mounts(*items: Mount) -> CreateBody:
    return body(ContainerSpec(image="busybox", mounts=list(items)))


def test_a_spec_with_only_an_image_uses_the_images_defaults() -> None:
    made = body(ContainerSpec(image="busybox"))
    assert made.image == "busybox"
    assert (made.cmd, made.entrypoint, made.env, made.volumes, made.host_config.binds) == (None,) * 5
    assert made.host_config.log_config.type == ""
    assert made.host_config.restart_policy.name == "no", "restarting is the managers' business"


def test_command_is_the_entrypoint_and_args_the_command() -> None:
    made = body(
        ContainerSpec(
            image="i", command=["sh", "-c"], args=["true"], env=["A=1"], dir="/w", user="u", groups=["g"],
            hostname="h", tty=True,
        )
    )  # fmt: skip
    assert (made.entrypoint, made.cmd) == (["sh", "-c"], ["true"])
    assert (made.env, made.working_dir, made.user, made.hostname, made.tty) == (["A=1"], "/w", "u", "h", True)
    assert made.host_config.group_add == ["g"]


def test_labels_say_whose_container_it_is_and_cannot_be_forged() -> None:
    made = body(ContainerSpec(image="i", labels={"mine": "1", "com.docker.swarm.task.id": "other"}))
    assert made.labels == {
        "mine": "1",
        "com.docker.swarm.node.id": "n1",
        "com.docker.swarm.service.id": "s1",
        "com.docker.swarm.service.name": "web",
        "com.docker.swarm.task": "",
        "com.docker.swarm.task.id": "t1",
        "com.docker.swarm.task.name": "web.2.t1",
    }


def test_limits_and_reservations_reach_the_container() -> None:
    resources = ResourceRequirements(
        limits=Resources(nano_cpus=1_500_000_000, memory_bytes=64 << 20), reservations=Resources(memory_bytes=32 << 20)
    )
    host = body(ContainerSpec(image="i"), resources=resources).host_config
    assert (host.cpu_quota, host.cpu_period) == (150_000, 100_000), "more than the node has: a limit all the same"
    assert (host.memory, host.memory_reservation) == (64 << 20, 32 << 20)
    for limit, reserved in ((24 << 20, 1 << 30), (0, 1 << 20)):  # the scheduler counts these, no container has them
        odd = ResourceRequirements(limits=Resources(memory_bytes=limit), reservations=Resources(memory_bytes=reserved))
        host = body(ContainerSpec(image="i"), resources=odd).host_config
        assert (host.memory, host.memory_reservation) == (limit, 0)
    half = ResourceRequirements(limits=Resources(nano_cpus=500_000_000))
    host = body(ContainerSpec(image="i"), resources=half).host_config
    assert (host.nano_cpus, host.cpu_quota) == (500_000_000, 0), "as docker inspect shows it"
    tiny = ResourceRequirements(limits=Resources(nano_cpus=1))
    assert body(ContainerSpec(image="i"), resources=tiny).host_config.cpu_quota == 1_000


def test_the_log_driver_reaches_the_container() -> None:
    log = body(ContainerSpec(image="i"), log_driver=Driver(name="json-file", options={"max-size": "1m"}))
    assert (log.host_config.log_config.type, log.host_config.log_config.config) == ("json-file", {"max-size": "1m"})
    log = body(ContainerSpec(image="i"), log_driver=Driver(options={"max-size": "1m"}))
    assert log.host_config.log_config == LogConfig(type="", config={"max-size": "1m"}), "the engine's default driver's"


def test_a_network_of_the_swarm_wins_over_the_hosts() -> None:
    alone = task(ContainerSpec(image="i"), networks=[NetworkAttachmentConfig(target="host")])
    assert create_body(alone).host_config.network_mode == "host"
    place = NetworkAttachment(network_id="net", addresses=["10.1.0.3/24"], driver_opts={"a": "b"})
    made = create_body(replace(alone, networks=[place]))
    assert made.host_config.network_mode == "net"
    assert (made.networking_config.endpoints_config or {})["net"].driver_opts == {"a": "b"}


@pytest.mark.promise("1.46/services.create.body.TaskTemplate.ContainerSpec.Mounts.TmpfsOptions.Options")
def test_task_mounts_become_container_mounts() -> None:
    bound = BindOptions(propagation="shared")
    made = mounts(
        Mount(type="bind", source="/host:x", target="/a", read_only=True, bind_options=bound),
        Mount(
            type="volume",
            source="data",
            target="/b",
            volume_options=VolumeOptions(no_copy=True, labels={"a": "b"}, subpath="c"),
        ),
        Mount(type="volume", target="/c"),
        Mount(type="tmpfs", target="/d", tmpfs_options=TmpfsOptions(size_bytes=4096, options=[["exec"]])),
    )
    assert made.host_config.mounts == [
        EngineMount(type="bind", source="/host:x", target="/a", read_only=True, bind_options=bound),
        EngineMount(type="volume", source="data", target="/b", volume_options=VolumeOptions(no_copy=True, subpath="c")),
        EngineMount(type="volume", target="/c"),
        EngineMount(type="tmpfs", target="/d", tmpfs_options=TmpfsOptions(size_bytes=4096, options=[["exec"]])),
    ]


@pytest.mark.promise("1.46/services.create.body.TaskTemplate.ContainerSpec.OomScoreAdj")
def test_spec_fields_of_later_api_versions_are_translated() -> None:
    check = HealthCheck(test=["CMD", "true"], interval=1, timeout=2, retries=3, start_period=4, start_interval=5)
    made = body(
        ContainerSpec(
            image="i", open_stdin=True, read_only=True, stop_signal="SIGINT", healthcheck=check, init=True,
            hosts=["10.0.0.1 db db.local", "::1 six"], sysctls={"net.core.somaxconn": "9"}, oom_score_adj=-5,
            dns_config=DNSConfig(nameservers=["9.9.9.9"], search=["lan"], options=["ndots:1"]),
            privileges=Privileges(no_new_privileges=True, seccomp=SeccompOptions(mode="unconfined")),
            capability_add=["NET_ADMIN"], capability_drop=["ALL"], ulimits=[Ulimit(name="nofile", soft=1, hard=2)],
        ),
        resources=ResourceRequirements(limits=Resources(pids=7)),
    )  # fmt: skip
    host = made.host_config
    assert (made.open_stdin, made.stop_signal) == (True, "SIGINT")
    assert made.healthcheck == HealthConfig(
        test=["CMD", "true"], interval=1, timeout=2, retries=3, start_period=4, start_interval=5
    )
    assert host.extra_hosts == ["db:10.0.0.1", "db.local:10.0.0.1", "six:::1"]
    assert (host.dns, host.dns_search, host.dns_options) == (["9.9.9.9"], ["lan"], ["ndots:1"])
    assert (host.readonly_rootfs, host.init, host.sysctls) == (True, True, {"net.core.somaxconn": "9"})
    assert host.oom_score_adj == -5
    assert host.security_opt == ["no-new-privileges", "seccomp=unconfined"]
    assert (host.cap_add, host.cap_drop, host.pids_limit) == (["NET_ADMIN"], ["ALL"], 7)
    assert host.ulimits == [EngineUlimit(name="nofile", soft=1, hard=2)]


def test_a_check_without_a_command_leaves_it_to_the_image() -> None:
    assert body(ContainerSpec(image="i", healthcheck=HealthCheck(interval=1))).healthcheck == HealthConfig(interval=1)


def test_a_spec_without_an_image_is_refused() -> None:
    with pytest.raises(InvalidArgument, match="image reference"):
        body(ContainerSpec())


def test_volumes_with_their_own_driver_or_options_are_created_first() -> None:
    special = Mount(source="v", target="/v", volume_options=VolumeOptions(labels={"a": "b"}))
    plain = Mount(source="w", target="/w")
    assert named_volumes(task(ContainerSpec(image="i", mounts=[special, plain]))) == [special]


def test_ports_of_mode_host_are_the_containers_own() -> None:
    ports = [
        PortConfig(target_port=80, published_port=8080, publish_mode="host"),
        PortConfig(target_port=80, publish_mode="host"),
        PortConfig(target_port=53, protocol="udp", published_port=53, publish_mode="host"),
        PortConfig(target_port=81, published_port=8081),
    ]
    made = create_body(replace(task(ContainerSpec(image="busybox")), endpoint=Endpoint(ports=ports)))
    assert made.host_config.port_bindings == {
        "80/tcp": [PortBinding(host_port="8080"), PortBinding()],
        "53/udp": [PortBinding(host_port="53")],
    }
    assert made.exposed_ports == {"80/tcp": Empty(), "53/udp": Empty()}


def test_generic_resources_are_reported_in_the_environment() -> None:
    given = [named_resource("gpu", "A"), counted_resource("ssd", 2), named_resource("gpu", "B")]
    made = create_body(replace(task(ContainerSpec(image="busybox", env=["A=1"])), generic_resources=given))
    assert made.env == ["A=1", "DOCKER_RESOURCE_GPU=A,B", "DOCKER_RESOURCE_SSD=2"]


def test_unlimited_processes_differ_from_no_choice() -> None:
    for pids, expected in ((0, None), (-1, -1)):
        made = body(ContainerSpec(image="i"), resources=ResourceRequirements(limits=Resources(pids=pids)))
        assert made.host_config.pids_limit == expected
