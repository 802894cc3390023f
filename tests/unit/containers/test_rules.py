"""The pure rules: names, binds, configuration, limits, restart policies, detach keys, words, tables."""

from typing import Any

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from api.errors import Conflict, InvalidArgument
from api.types.container import (
    ContainerConfig,
    CreateBody,
    HealthConfig,
    HostConfig,
    Resources,
    RestartPolicy,
    Ulimit,
    UpdateBody,
)
from api.types.endpoint import PortBinding
from api.types.lenient import decode
from worker.engine.containers.config.binds import Bind, parse_bind, parse_volumes_from
from worker.engine.containers.config.config import check_command, merge_config
from worker.engine.containers.config.detach import DEFAULT_KEYS, DetachScanner, parse_keys
from worker.engine.containers.config.hostconfig import (
    check_options,
    check_realtime,
    normalise,
    parse_cpuset,
    precheck,
)
from worker.engine.containers.config.names import check_name, random_name
from worker.engine.containers.config.security import (
    apparmor_profile,
    check_security,
    disable_label_if_shared,
    named_apparmor,
)
from worker.engine.containers.config.signals import parse_signal
from worker.engine.containers.lifecycle.oci import tmpfs_options
from worker.engine.containers.lifecycle.restarts import (
    STEADY_NS,
    RestartDecision,
    decide_after_exit,
    starts_with_daemon,
)
from worker.engine.containers.lifecycle.start import exit_code_of
from worker.engine.containers.lifecycle.update import merge
from worker.engine.containers.model import ContainerRecord
from worker.engine.containers.states import LIVE, TRANSITIONS, Status, may_follow
from worker.engine.logs.drivers.options import log_limits
from worker.engine.runtime.host import Host

IMAGE: dict[str, Any] = {
    "Cmd": ["serve"],
    "Entrypoint": ["/entry"],
    "Env": ["PATH=/bin", "A=image"],
    "Labels": {"from": "image", "both": "image"},
    "Volumes": {"/data": {}},
    "ExposedPorts": {"80/tcp": {}},
    "WorkingDir": "/srv",
    "User": "web",
    "StopSignal": "SIGQUIT",
    "StopTimeout": 7,
    "Healthcheck": {"Test": ["CMD", "check"], "Interval": 5_000_000_000, "Retries": 4},
}


def merged(image: dict[str, Any] | None = None, **fields: Any) -> ContainerConfig:
    return merge_config(CreateBody(image="x", **fields), IMAGE if image is None else image)


# --- names and signals -----------------------------------------------------------------------------------------


@pytest.mark.parametrize("name", ["web", "/web", "a.b-c_d", "9lives"])
def test_valid_container_names_are_accepted(name: str) -> None:
    assert check_name(name) == name.removeprefix("/")


@pytest.mark.parametrize("name", ["", "/", "-x", "a b", "a/b", "é1", "x" * 256])
def test_bad_names_are_refused(name: str) -> None:
    with pytest.raises(InvalidArgument, match="Invalid container name"):
        check_name(name)


def test_random_names_are_good_names() -> None:
    for attempt in range(50):
        assert check_name(random_name(attempt))


@pytest.mark.parametrize(("text", "number"), [("SIGTERM", 15), ("term", 15), ("9", 9), (9, 9), ("SIGRTMIN+1", 35)])
def test_signals_are_parsed(text: str | int, number: int) -> None:
    assert parse_signal(text) == number


@pytest.mark.parametrize("text", ["", "0", "65", "SIGNOPE", "-9"])
def test_bad_signals_are_refused(text: str) -> None:
    with pytest.raises(InvalidArgument, match="invalid signal"):
        parse_signal(text)


# --- configuration ---------------------------------------------------------------------------------------------


@pytest.mark.promise("containers.create.b9", "containers.create.b10")
@pytest.mark.parametrize(
    ("fields", "entrypoint", "cmd"),
    [
        ({}, ["/entry"], ["serve"]),
        ({"cmd": ["other"]}, ["/entry"], ["other"]),
        ({"cmd": "date"}, ["/entry"], ["date"]),
        ({"entrypoint": ["/mine"]}, ["/mine"], None),
        ({"entrypoint": "/mine", "cmd": "date"}, ["/mine"], ["date"]),
        ({"entrypoint": [""], "cmd": ["sh"]}, None, ["sh"]),
    ],
)
def test_entrypoint_and_command_are_merged_with_those_of_the_image(
    fields: dict[str, Any], entrypoint: list[str] | None, cmd: list[str] | None
) -> None:
    config = merged(**fields)
    assert (config.entrypoint, config.cmd) == (entrypoint, cmd)


def test_a_container_without_a_command_is_refused() -> None:
    with pytest.raises(InvalidArgument, match="no command specified"):
        check_command(merged({}))


def test_unset_config_fields_come_from_the_image() -> None:
    config = merged(env=["A=own"], labels={"both": "own"}, volumes={"/more": {}}, exposed_ports={"53/udp": {}})
    assert config.env == ["A=own", "PATH=/bin"]
    assert config.labels == {"from": "image", "both": "own"}
    assert sorted(config.volumes or {}) == ["/data", "/more"]
    assert sorted(config.exposed_ports or {}) == ["53/udp", "80/tcp"]
    assert (config.working_dir, config.user, config.stop_signal) == ("/srv", "web", "SIGQUIT")


def test_the_time_to_stop_is_never_the_images() -> None:
    """A commit keeps its container's settings in the image, this one, too."""
    assert merged().stop_timeout is msgspec.UNSET
    assert merged(stop_timeout=0).stop_timeout == 0


@pytest.mark.promise("containers.create.b12", "containers.create.b17")
def test_healthcheck_inherits_field_by_field() -> None:
    config = merged(healthcheck=HealthConfig(retries=9))
    assert config.healthcheck == HealthConfig(test=["CMD", "check"], interval=5_000_000_000, retries=9)


@pytest.mark.promise("containers.create.b16")
def test_a_healthcheck_interval_below_one_millisecond_is_refused() -> None:
    with pytest.raises(InvalidArgument, match="Interval in Healthcheck cannot be less than 1ms"):
        merged(healthcheck=HealthConfig(interval=999_999))


@pytest.mark.promise("containers.create.b6")
@pytest.mark.parametrize("name", ["x" * 65, "a\nb"])
def test_bad_hostnames_are_refused(name: str) -> None:
    with pytest.raises(InvalidArgument, match="invalid hostname format"):
        merged(hostname=name)


@pytest.mark.parametrize("name", ["my_service", "x" * 64, "a..b", "two words"])
def test_hostnames_that_the_kernel_takes(name: str) -> None:
    assert merged(hostname=name).hostname == name


@pytest.mark.parametrize(
    ("fields", "text"),
    [
        ({"working_dir": "rel"}, "absolute path"),
        ({"env": ["=x"]}, "invalid environment variable"),
        ({"stop_signal": "NOPE"}, "invalid signal"),
        ({"exposed_ports": {"http": {}}}, "Invalid port specification"),
        ({"exposed_ports": {"70000": {}}}, "Invalid port specification"),
        ({"volumes": {"rel": {}}}, "must be absolute"),
    ],
)
def test_bad_configurations_are_refused(fields: dict[str, Any], text: str) -> None:
    with pytest.raises(InvalidArgument, match=text):
        merged(**fields)


# --- host configuration ----------------------------------------------------------------------------------------


def check_host(asked: HostConfig) -> None:
    host, _ = normalise(asked, {0, 1})
    check_options(host)
    precheck(host)


@pytest.mark.parametrize(
    ("fields", "text"),
    [
        ({"memory": 1024}, "Minimum memory limit"),
        ({"memory": 8 << 20, "memory_swap": 4 << 20}, "larger than memory limit"),
        ({"memory_swap": 8 << 20}, "always set the Memory limit"),
        ({"memory": 8 << 20, "memory_reservation": 16 << 20}, "reservation"),
        ({"memory_swappiness": 101}, "swappiness range is 0-100"),
        ({"cpu_period": 10}, "CPU cfs period"),
        ({"cpu_quota": 10}, "CPU cfs quota"),
        ({"cpu_period": 10, "nano_cpus": 5}, "Nano CPUs and CPU Period cannot both be set"),
        ({"cpuset_cpus": "0-x"}, "Invalid value 0-x for cpuset cpus"),
        ({"cpuset_cpus": "0,,1"}, "invalid format: 0,,1"),
        ({"cpuset_cpus": "7"}, "Requested CPUs are not available - requested 7, available: 0-1"),
        ({"blkio_weight": 5}, "blkio weight"),
        ({"oom_score_adj": 2000}, "oom score adj"),
        ({"shm_size": -1}, "SHM size"),
        ({"restart_policy": RestartPolicy(name="sometimes")}, "invalid restart policy"),
        ({"restart_policy": RestartPolicy(name="always", maximum_retry_count=3)}, "maximum retry count"),
        ({"restart_policy": RestartPolicy(name="always", maximum_retry_count=-1)}, "cannot be negative"),
        ({"ulimits": [Ulimit(name="nofile", soft=5, hard=4)]}, "5 > 4"),
        ({"cap_add": ["NOPE"]}, "unknown capability"),
        ({"security_opt": ["nope=1"]}, "security-opt"),
        ({"security_opt": ["seccomp={"]}, "seccomp profile"),
        ({"uts_mode": "host", "sysctls": {"kernel.domainname": "x"}}, "not allowed"),
        ({"network_mode": "host", "sysctls": {"net.ipv4.ip_forward": "1"}}, "not allowed"),
        ({"pid_mode": "odd"}, "invalid PID mode"),
        ({"ipc_mode": "container:"}, "invalid IPC mode"),
        ({"userns_mode": "odd"}, "user namespace mode"),
        ({"port_bindings": {"80/tcp": [PortBinding(host_port="99999")]}}, "invalid port specification"),
        ({"storage_opt": {"size": "1G"}}, "storage-opt is supported only for overlay over xfs"),
        ({"storage_opt": {"odd": "1G"}}, "Unknown option odd"),
    ],
)
def test_invalid_host_settings_are_refused(fields: dict[str, Any], text: str) -> None:
    with pytest.raises(InvalidArgument, match=text):
        check_host(HostConfig(**fields))


def test_settings_without_effect_get_a_warning() -> None:
    host, warnings = normalise(HostConfig(cgroup="container:x"), {0})
    assert (host.cgroup, warnings) == ("container:x", ["HostConfig.Cgroup has no effect. Use CgroupParent."])


def test_a_single_capability_need_not_be_in_a_list() -> None:
    """As dockerd takes it; some programs send no list."""
    host, _ = normalise(decode(b'{"CapAdd": "NET_ADMIN", "CapDrop": "CHOWN"}', HostConfig), {0})
    assert (host.cap_add, host.cap_drop) == (["NET_ADMIN"], ["CHOWN"])


@pytest.mark.promise("containers.create.b65", "containers.create.b30", "containers.create.b36")
def test_defaults_are_filled_in() -> None:
    host, warnings = normalise(HostConfig(memory=8 << 20, memory_swap=-1, memory_swappiness=60), {0})
    assert (host.shm_size, host.network_mode) == (67108864, "default")
    assert (host.memory_swap, host.memory_swappiness) == (-1, 60)
    assert host.devices == []
    assert host.port_bindings == {}
    assert warnings == []
    assert normalise(HostConfig(memory=8 << 20), {0})[0].memory_swap == 16 << 20
    # A larger number breaks `docker inspect` of all containers that are asked for with this one.
    assert normalise(HostConfig(memory=1 << 62), {0})[0].memory_swap == (1 << 63) - 1


def test_port_bindings_are_keyed_by_protocol() -> None:
    host, _ = normalise(HostConfig(port_bindings={"80": [PortBinding(host_port="8080")], "90-91/udp": None}), {0})
    assert sorted(host.port_bindings or {}) == ["80/tcp", "90/udp", "91/udp"]


def test_log_size_and_file_limits_are_parsed_and_validated() -> None:
    assert log_limits({"max-size": "10m", "max-file": "3", "compress": "true"}) == (10_000_000, 3)
    assert log_limits({"max-size": "1.5k"}) == (1500, 1)
    assert log_limits({"max-file": "3"}) == (0, 3)
    assert log_limits({}) == (0, 1)
    for options in (
        {"max-size": "x"},
        {"max-size": "0"},
        {"max-size": "1m", "max-file": "0"},
        {"max-size": "1m", "compress": "true"},
        {"max-file": "2", "compress": "true"},
    ):
        with pytest.raises(InvalidArgument, match="max-"):
            log_limits(options)


@pytest.mark.parametrize(
    ("host", "kept"),
    [
        (HostConfig(), None),
        (HostConfig(privileged=True), ["label=disable"]),
        (HostConfig(pid_mode="host", security_opt=["no-new-privileges"]), ["no-new-privileges", "label=disable"]),
        (HostConfig(ipc_mode="host"), ["label=disable"]),
        (HostConfig(privileged=True, security_opt=["label=user:x"]), ["label=user:x"]),
    ],
)
def test_a_container_with_host_namespaces_has_no_security_label(host: HostConfig, kept: list[str] | None) -> None:
    assert disable_label_if_shared(host) == kept


def test_the_profile_of_apparmor_is_shown_as_it_was_named() -> None:
    assert named_apparmor(["no-new-privileges", "apparmor=unconfined"]) == "unconfined"
    assert named_apparmor(["apparmor:mine", "label=a:b"]) == "mine"
    assert named_apparmor([]) == ""


@pytest.mark.parametrize(
    ("wish", "profile"),
    [
        (HostConfig(), "docker-default"),
        (HostConfig(privileged=True), "unconfined"),
        (HostConfig(privileged=True, security_opt=["apparmor=docker-default"]), "docker-default"),
        (HostConfig(security_opt=["apparmor=unconfined"]), "unconfined"),
        (HostConfig(cap_add=["ALL"], security_opt=["apparmor=mine"]), "mine"),
    ],
)
def test_apparmor_confines_every_container_that_does_not_opt_out(wish: HostConfig, profile: str) -> None:
    assert apparmor_profile(wish, Host(apparmor=True, apparmor_default="docker-default")) == profile
    assert apparmor_profile(wish, Host()) == ""


def test_without_a_parser_only_profiles_of_the_host_are_in_force() -> None:
    host = Host(apparmor=True)
    assert apparmor_profile(HostConfig(), host) == ""
    assert apparmor_profile(HostConfig(security_opt=["apparmor=docker-default"]), host) == ""
    assert apparmor_profile(HostConfig(security_opt=["apparmor=mine"]), host) == "mine"


def test_security_options_are_parsed() -> None:
    found = check_security(["no-new-privileges", "seccomp=unconfined", "apparmor=unconfined", "label=disable"])
    assert (found.no_new_privileges, found.seccomp) == (True, "unconfined")
    assert check_security(["seccomp=builtin"]).seccomp == "default"


def test_tmpfs_options_replace_their_opposites() -> None:
    assert tmpfs_options("size=64k,exec") == ("nosuid", "nodev", "size=64k", "exec")
    assert tmpfs_options("") == ("noexec", "nosuid", "nodev")
    with pytest.raises(InvalidArgument, match='Invalid tmpfs option "odd=1"'):
        tmpfs_options("odd=1")


def test_update_keeps_the_limits_that_it_does_not_name() -> None:
    host = HostConfig(memory=8 << 20, memory_swap=16 << 20, cpu_shares=5, restart_policy=RestartPolicy(name="always"))
    after = merge(host, UpdateBody(cpu_shares=9))
    assert (after.cpu_shares, after.memory, after.restart_policy.name) == (9, 8 << 20, "always")
    assert merge(HostConfig(nano_cpus=5), UpdateBody(cpu_quota=-1)).nano_cpus == 5  # no quota is no conflict
    with pytest.raises(Conflict, match="memoryswap"):
        merge(host, UpdateBody(memory=32 << 20))


# --- binds -----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("text", "bind"),
    [
        ("/a:/b", Bind("/a", "/b")),
        ("/a/../c:/b/:ro", Bind("/c", "/b", "ro", rw=False)),
        ("name:/b:ro,nocopy", Bind("name", "/b", "ro,nocopy", rw=False, copy=False)),
        ("/a:/b:rw,rshared,z", Bind("/a", "/b", "rw,rshared,z", propagation="rshared")),
        ("/a:/b:cached", Bind("/a", "/b", "cached")),
        ("name:/b:ro,delegated", Bind("name", "/b", "ro,delegated", rw=False)),
        ("/a:/b:", Bind("/a", "/b")),
        ("/a:/b:ro,", Bind("/a", "/b", "ro,", rw=False)),
        ("/b", Bind("", "/b")),
    ],
)
def test_binds_are_parsed(text: str, bind: Bind) -> None:
    assert parse_bind(text) == bind


@pytest.mark.parametrize(
    "text",
    [
        *("", "a:b", "/a:/", "/a:/b:odd", "/a:/b:ro,rw", "/a:/b:nocopy", "a/b:/c", "/a:/b:ro:x", ":/b", "v:/b:shared"),
        *("/a:/b:cached,delegated", "/b:ro"),
    ],
)
def test_bad_binds_are_refused(text: str) -> None:
    with pytest.raises(InvalidArgument):
        parse_bind(text)


def test_a_mode_for_another_kind_of_mount_is_named() -> None:
    with pytest.raises(InvalidArgument, match='type "volume": field BindOptions must not be specified'):
        parse_bind("v:/b:shared")
    with pytest.raises(InvalidArgument, match='type "bind": field VolumeOptions must not be specified'):
        parse_bind("/v:/b:nocopy")


@pytest.mark.promise("containers.create.b49")
def test_volumes_from_is_parsed() -> None:
    assert parse_volumes_from("web") == ("web", "")
    assert parse_volumes_from("web:ro") == ("web", "ro")
    assert parse_volumes_from("web:ro,z") == ("web", "ro,z")
    for text in ("web:odd", "web:nocopy", "web:shared"):
        with pytest.raises(InvalidArgument):
            parse_volumes_from(text)


# --- restart and states ----------------------------------------------------------------------------------------


def again(name: str, **facts: Any) -> RestartDecision | None:
    defaults: dict[str, Any] = {"exit_code": 1, "ran_ns": 0, "failures": 0, "manually_stopped": False}
    return decide_after_exit(RestartPolicy(name=name, maximum_retry_count=facts.pop("most", 0)), **(defaults | facts))


def test_the_restart_policy_decides_on_a_restart() -> None:
    assert again("no") is None
    assert again("") is None
    assert again("always", exit_code=0) is not None
    assert again("always", manually_stopped=True) is None
    assert again("unless-stopped", exit_code=0) is not None
    assert again("on-failure", exit_code=0) is None
    assert again("on-failure", most=3, failures=2) is not None
    assert again("on-failure", most=3, failures=3) is None


@pytest.mark.promise("containers.create.b56")
def test_restart_delays_double_from_100_ms_and_are_reset() -> None:
    delays = [result.delay_s for failures in range(5) if (result := again("always", failures=failures))]
    assert delays == [0.1, 0.2, 0.4, 0.8, 1.6]
    assert again("always", failures=40) == RestartDecision(60.0, 41)
    assert again("always", failures=9, ran_ns=STEADY_NS) == RestartDecision(0.1, 1)
    assert again("on-failure", most=3, failures=2, ran_ns=STEADY_NS) == RestartDecision(0.1, 3)
    assert again("on-failure", most=3, failures=3, ran_ns=STEADY_NS) is None


def test_policies_at_the_daemons_start() -> None:
    def starts(name: str, **facts: Any) -> bool:
        defaults: dict[str, Any] = {"exit_code": 0, "failures": 0, "manually_stopped": False, "ever_started": True}
        return starts_with_daemon(RestartPolicy(name=name, maximum_retry_count=2), **(defaults | facts))

    assert starts("always", manually_stopped=True)
    assert not starts("always", ever_started=False)
    assert starts("unless-stopped")
    assert not starts("unless-stopped", manually_stopped=True)
    assert starts("on-failure", exit_code=1, failures=1)
    assert not starts("on-failure", exit_code=1, failures=2)
    assert not starts("on-failure")
    assert not starts("no", exit_code=1)


def test_every_container_state_can_reach_a_final_one() -> None:
    assert set(TRANSITIONS) == set(Status)
    for state in Status:
        reached, before = {state}, set[Status]()
        while reached != before:
            before = set(reached)
            reached |= {after for known in before for after in TRANSITIONS[known]}
        assert Status.REMOVING in reached
    assert not any(may_follow(state, Status.REMOVING) for state in LIVE)


@pytest.mark.parametrize(
    ("message", "code"),
    [
        ('OCI runtime create failed: exec: "x": executable file not found in $PATH', 127),
        ("OCI runtime create failed: stat /x: no such file or directory", 127),
        ("OCI runtime create failed: exec: /x/y: not a directory", 127),
        ("OCI runtime create failed: exec: /x: permission denied", 126),
        ("OCI runtime create failed: anything else", 128),
        ('error gathering device information while adding custom device "/x": no such file or directory', 128),
    ],
)
def test_exit_codes_of_failed_starts(message: str, code: int) -> None:
    assert exit_code_of(message) == code


# --- detach keys -----------------------------------------------------------------------------------------------


@pytest.mark.promise("containers.attach.b8")
def test_detach_keys_are_parsed() -> None:
    assert parse_keys("") == DEFAULT_KEYS == b"\x10\x11"
    assert parse_keys("ctrl-a,x,ctrl-[,ctrl-@") == b"\x01x\x1b\x00"
    for text in ("ctrl-", "long", "ctrl-,", "a,,b", "ctrl-1"):
        with pytest.raises(InvalidArgument, match="escape keys"):
            parse_keys(text)


@given(st.lists(st.binary(max_size=5)), st.lists(st.binary(max_size=5)), st.binary(max_size=4))
def test_detach_is_found_however_input_is_cut(before: list[bytes], cuts: list[bytes], rest: bytes) -> None:
    plain = b"".join(before).replace(b"\x10", b"p") + b"".join(cuts).replace(b"\x10", b"q")
    whole = plain + DEFAULT_KEYS + rest
    for size in (1, 2, 3, 7):
        scanner = DetachScanner(DEFAULT_KEYS)
        seen = b""
        for start in range(0, len(whole), size):
            passed, detached = scanner.feed(whole[start : start + size])
            seen += passed
            if detached:
                break
        assert (seen, detached) == (plain, True)


@given(st.binary())
def test_input_without_the_keys_passes_whole(data: bytes) -> None:
    data = data.replace(DEFAULT_KEYS, b"")
    while DEFAULT_KEYS in data:
        data = data.replace(DEFAULT_KEYS, b"")
    scanner = DetachScanner(DEFAULT_KEYS)
    seen = b"".join(scanner.feed(bytes([byte]))[0] for byte in data) + scanner.flush()
    assert seen == data


# --- records and limits ----------------------------------------------------------------------------------------


def test_records_survive_their_encoding() -> None:
    record = ContainerRecord(
        id="a", name="n", created_ns=1, image_id="i", config=merged(), host_config=HostConfig(memory=9), path="/entry"
    )
    assert msgspec.msgpack.decode(msgspec.msgpack.encode(record), type=ContainerRecord) == record


def test_a_set_of_cpus_has_no_blanks() -> None:
    assert parse_cpuset("0-2,5", "cpus") == {0, 1, 2, 5}
    with pytest.raises(InvalidArgument, match="Invalid value 0, 1 for cpuset cpus: invalid format: 0, 1"):
        parse_cpuset("0, 1", "cpus")


def test_a_period_alone_is_no_real_time_limit() -> None:
    check_realtime(Resources(cpu_realtime_period=-1), supported=True)
    with pytest.raises(InvalidArgument, match="cannot be higher than"):
        check_realtime(Resources(cpu_realtime_period=1, cpu_realtime_runtime=2), supported=True)
