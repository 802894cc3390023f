"""An accepted difference does not excuse a fault that only resembles it.

Each case has what dockerd shows, the accepted way in which shoald differs, and invented faults that must be reported.
They go through the generator's own comparison.
"""

import json

import pytest

from tests.differential.compare import Difference, Outcome
from tests.differential.generator import runner
from tests.differential.generator.known_differences.conditions import earlier
from tests.differential.generator.known_differences.entry import EXACT, KnownDifference
from tests.differential.generator.requests import Request
from tests.differential.generator.sequence import Command
from tests.differential.generator.swarm import runner as swarm_duel
from tests.differential.generator.swarm.known_differences.divergences import GOES_ON, follows
from tests.differential.generator.swarm.known_differences.values import meant as swarm_meant

OK, REFUSED = Outcome(0, "", ""), Outcome(125, "", "docker: Error response from daemon: no.\n")
RUN = (Command(("run",)), OK)
FAILED_RUN = (Command(("run",)), REFUSED)
FAILED_COMMIT = (Command(("commit",)), REFUSED)
HEALTHY_RUN = (Command(("run",), (("--health-cmd", "true"),)), OK)
REQUEST = (Request(("POST", "/containers/create")), Outcome(201, "", ""))


def outcome(value):
    return Outcome(0, value if isinstance(value, str) else json.dumps(value), "")


def reported(ours, theirs, step="end", after=()):
    """What differs at the end, or in the output of the command `step`, after commands with the same outcomes."""
    sequence = tuple(command for command, _ in after)
    before = [outcome for _, said in after for outcome in (said, OK)]
    if step == "end":
        return runner.compare_outcomes(sequence, *([*before, outcome(side), OK] for side in (ours, theirs)))
    played = ([*before, outcome(side), OK, OK, OK] for side in (ours, theirs))
    return runner.compare_outcomes((*sequence, Command((step,))), *played)


def check(shape, dockerd, accepted, faults, **context):
    assert accepted != dockerd
    assert not reported(shape(accepted), shape(dockerd), **context)
    assert [fault for fault in faults if not reported(shape(fault), shape(dockerd), **context)] == []


def sees(topic, name):
    return lambda value: {"sees": {"/c": {topic: {name: value} if value else {}}}}


def container(state, **fields):
    return {"containers": {"/c": {"State": {"Running": state == "running"}, **fields}}}


def events(**by_action):
    return lambda count: {"events": {key: [text] * count for key, text in by_action.items() if count}}


STRICT = "ro,nosuid,nodev,noexec,relatime"


@pytest.mark.parametrize(
    ("path", "dockerd", "accepted", "faults"),
    [
        (
            "/sys",
            f"{STRICT} sysfs ro",
            f"{STRICT} sysfs rw",
            [
                "rw,nosuid,nodev,noexec,relatime sysfs rw",
                [f"{STRICT} sysfs rw", "rw,nosuid,nodev,noexec,relatime sysfs rw"],
                "ro,relatime sysfs rw",
                None,
            ],
        ),
        ("/proc/kcore", "rw,nosuid tmpfs rw,mode=755", "ro,relatime devtmpfs rw,mode=755", [None, "rw proc rw"]),
        ("/proc/sys", f"{STRICT} proc rw", "ro,relatime proc rw", [None, "rw,relatime proc rw"]),
        ("/proc/interrupts", None, "ro,relatime devtmpfs rw", ["rw,relatime proc rw"]),
        ("/sys/firmware", "ro,relatime tmpfs ro", "ro,relatime tmpfs rw", ["rw,relatime tmpfs rw,mode=755"]),
        ("/data", "ro,relatime master ext4 rw", "ro,relatime ext4 rw", ["rw,relatime ext4 rw"]),
        ("/", "ro,relatime master overlay", "ro,relatime overlay", ["rw,relatime overlay"]),
    ],
)
def test_no_accepted_difference_hides_mounts_that_protect_less(path, dockerd, accepted, faults):
    check(sees("mounts", path), dockerd, accepted, faults)


def test_no_accepted_difference_hides_masked_paths_that_are_lost():
    def shape(paths):
        return container("running", HostConfig={"MaskedPaths": paths})

    masked = ["/proc/acpi", "/proc/kcore"]
    check(shape, masked, [*masked, "/proc/interrupts"], [[], None, ["/proc/interrupts"]])


@pytest.mark.parametrize(("state", "is_fault"), [("running", True), ("exited", False)])
@pytest.mark.parametrize("field", ["IPAddress", "Gateway"])
def test_no_accepted_difference_hides_a_running_container_without_an_address(state, is_fault, field):
    def shape(address):
        settings = {"NetworkSettings": {"Networks": {"bridge": {field: address}}}}
        return container(state, **settings) | {"rows": {"/c": settings}}

    assert len(reported(shape(""), shape("172.17.0.2"))) == 2 * is_fault


@pytest.mark.parametrize(("network", "is_fault"), [("bridge", True), ("host", False)])
def test_no_accepted_difference_hides_a_running_container_without_a_sandbox(network, is_fault):
    ours, theirs = (
        container("running", NetworkSettings={"SandboxKey": key, "Networks": {network: {}}}) for key in ("", "/run/x")
    )
    assert bool(reported(ours, theirs)) == is_fault


def test_no_accepted_difference_hides_wrong_output_beside_a_chosen_port():
    port = "80/tcp -> 0.0.0.0:{}\n".format
    check(str, port(32768), port(32771), ["", port(80), port(32768).replace("tcp", "udp")], step="port")
    row = "{} 0.0.0.0:{}->80/tcp\n".format
    check(str, row("a", 32768), row("a", 32771), ["", row("b", 32768), row("a", 32768) * 2], step="ps")


def test_no_accepted_difference_hides_missing_connect_events():
    shape = events(**{"network bridge connect": "container=<id> type=bridge"})
    check(shape, 2, 1, [0], after=[RUN, FAILED_RUN])
    assert reported(shape(1), shape(2), after=[RUN, RUN])


def test_no_accepted_difference_hides_docker_events_without_the_events_of_containers():
    kept = "container create <id>\ncontainer die <id>\ncontainer start <id>\nnetwork connect <id>"
    dockerd = f"{kept}\nnetwork disconnect <id>"
    check(str, dockerd, kept, ["network connect <id>"], step="events", after=[RUN, FAILED_RUN])
    assert reported(kept, dockerd, step="events", after=[RUN])
    check(str, f"container destroy <id>\n{kept}", kept, [""], step="events")


@pytest.mark.parametrize(("command", "is_fault"), [("/bin/sh -c true", False), ("ls /", True)])
def test_no_accepted_difference_hides_missing_events_of_a_users_exec(command, is_fault):
    actions = (f"exec_create: {command}", f"exec_start: {command}", "exec_die")
    shape = events(**{f"container c {action}": "execID=<id>" for action in actions})
    assert len(reported(shape(0), shape(1), after=[HEALTHY_RUN])) == 3 * is_fault
    assert len(reported(shape(0), shape(1), after=[RUN])) == 3


def test_no_accepted_difference_hides_missing_events_of_a_pause():
    shape = events(**{"container c pause": "image=busybox"})
    check(shape, 3, 1, [0], after=[FAILED_COMMIT])
    assert reported(shape(0), shape(1), after=[RUN])


def test_no_accepted_difference_hides_an_ignored_ulimit():
    check(sees("limits", "Max open files"), "512 512 files", "256 512 files", ["1024 1048576 files", None])


def test_no_accepted_difference_hides_port_bindings_that_are_wrong_or_lost():
    def shape(bindings):
        return container("running", HostConfig={"PortBindings": bindings})

    bound, other = [{"HostPort": "18080"}], [{"HostPort": "1"}]
    faults = [{}, {"80/tcp": other}, {"80/udp": bound}, {"80/tcp": bound, "81/tcp": bound}]
    check(shape, {"80": bound}, {"80/tcp": bound}, faults, after=[REQUEST])
    check(shape, {"80-81/tcp": bound}, {"80/tcp": bound, "81/tcp": bound}, [{"80/tcp": bound}], after=[REQUEST])


@pytest.mark.parametrize(
    "arguments",
    [
        {"when": earlier("x")},
        {"shoald": "'1'", "when": earlier("x")},
        {"shoald": "(?!.*x).*", "dockerd": "'1'", "when": earlier("x")},
        {"shoald": "'1.*'", "dockerd": "'2'", "when": EXACT},
        {"shoald": "'1'", "dockerd": "'2'", "when": EXACT, "ends": True},
        {"shoald": "'1'", "dockerd": "'2'"},
    ],
)
def test_an_entry_that_checks_too_little_cannot_be_made(arguments):
    with pytest.raises((ValueError, TypeError), match=r"some reason|when"):
        KnownDifference("place", "some reason", **arguments)


@pytest.mark.parametrize(
    ("error", "invalid", "valid"),
    [
        ("invalid hostname format: h", f"run --hostname {'h' * 65}", f"run --hostname {'h' * 64}"),
        ("Range of blkio weight is from 10 to 1000", "run --blkio-weight 9", "run --blkio-weight 500"),
        ("Invalid port specification: '0/tcp'", "run --expose 0", "run --expose 80"),
        ("Requested CPUs are not available", "run --cpuset-cpus 7", "run --cpuset-cpus 0"),
        ("Duplicate mount point: /d", "run --tmpfs /d -v v:/d", "run -v v:/d"),
        ("too small for a gateway", "network create --subnet 10.0.0.0/31", "network create --subnet 10.0.0.0/29"),
        ("network gen-x not found", "network connect $N-x $N-c", "network create $N-x ; network connect $N-x $N-c"),
    ],
)
def test_no_accepted_difference_hides_a_refusal_of_valid_input(error, invalid, valid):
    def differences(commands):
        sequence = tuple(Command(tuple(text.split())) for text in commands.split(" ; "))
        refusal = Outcome(1, "", f"Error response from daemon: {error}\n")
        accepted = [OK] * (2 * len(sequence) + 2)
        return runner.compare_outcomes(sequence, [*accepted[:-4], refusal, OK, OK, OK], accepted)

    assert not differences(invalid)
    assert differences(valid)


def test_crun_fails_for_another_reason_than_runc():
    def shape(error):
        return {"containers": {"/c": {"State": {"Error": error}}}}

    runc = "failed to create task for container: failed to create shim task: OCI runtime create failed: "
    crun = "OCI runtime create failed: {}".format
    check(shape, f"{runc}permission denied", crun("open: permission denied"), [crun("mount: invalid argument")])


def test_no_accepted_difference_hides_a_mac_address_that_is_missing_or_not_the_requested_one():
    def shape(address):
        return container("running", NetworkSettings={"Networks": {"n": {"EndpointID": "1", "MacAddress": address}}})

    check(shape, "92:d0:c6:0a:29:33", "02:42:ac:11:00:02", [""])
    asking = (Command(("run",), (("--mac-address", "92:d0:c6:0a:29:33"),)), OK)
    assert reported(shape("02:42:ac:11:00:02"), shape("92:d0:c6:0a:29:33"), after=[asking])


def test_no_accepted_difference_hides_a_list_that_disagrees_with_the_inspection():
    def shape(aliases):
        listed, inspected = (
            {"NetworkSettings": {"Networks": {"n": {"Aliases": alias_list}}}} for alias_list in (aliases, ["x"])
        )
        return container("running", **inspected) | {"rows": {"/c": listed}}

    check(shape, None, ["x"], [["x", "y"]])


def test_a_command_on_one_service_excuses_nothing_in_another():
    found = Difference("end.json/tasks/gen1-w1.1/0/State", "'running'", "'shutdown'")
    assert swarm_meant(found, "docker service update --update-order start-first $N-w1")
    assert not swarm_meant(found, "docker service update --update-order start-first $N-w0")


def test_a_divergence_excuses_no_wrong_container_of_the_same_template():
    def swarm(user):
        task = {"ServiceID": "s", "Status": {"State": "running"}, "Spec": {"ContainerSpec": {"User": user}}}
        return [{"ID": "s", "Spec": {"Name": "gen1-w0"}}], [task]

    found = Difference("end.json/containers/gen1-w0.1/Config/User", "''", "'app'")
    assert follows(found, "gen1-w0", GOES_ON, swarm(""), swarm("app"))
    assert not follows(found, "gen1-w0", GOES_ON, swarm("app"), swarm("app"))


def reported_in_swarm(ours, theirs):
    found = swarm_duel._between("end", outcome(ours), outcome(theirs))
    assert found
    return [
        difference for difference in found if not swarm_meant(difference, "docker service update --network-add n $N-w0")
    ]


def test_no_accepted_difference_hides_a_service_name_that_does_not_resolve():
    shape = sees("dns", "web")
    dockerd = shape("<web on a>")
    assert not reported_in_swarm(shape("<web on b>"), dockerd)
    assert reported_in_swarm({"sees": {"/c": {"dns": {"web": ""}}}}, dockerd)
    assert reported_in_swarm(shape("<db on a>"), dockerd)


def test_no_accepted_difference_hides_a_task_on_the_wrong_network():
    def shape(*networks):
        return {"tasks": {"gen1-w0.1": [{"networks": networks}]}}

    assert not reported_in_swarm(shape("b", "a"), shape("a", "b"))
    assert reported_in_swarm(shape("a", "c"), shape("a", "b"))


def test_no_accepted_difference_hides_a_missing_route():
    def shape(wide, narrow):
        routes = {"subnet/16": ["dev link scope link"] * wide, "subnet/24": ["dev link scope link"] * narrow}
        return {
            "sees": {
                "/c": {"routes": {key: values if values[1:] else values[0] for key, values in routes.items() if values}}
            }
        }

    assert not reported_in_swarm(shape(2, 1), shape(1, 2))
    assert not reported_in_swarm(shape(2, 0), shape(1, 1))
    assert reported_in_swarm(shape(2, 0), shape(1, 2))
    assert reported_in_swarm(shape(1, 0), shape(1, 1))
