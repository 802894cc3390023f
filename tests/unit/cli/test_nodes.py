"""The decisions of `shoal node`."""

import subprocess
from types import SimpleNamespace

import msgspec
import pytest

from api.errors import Conflict, InvalidArgument
from api.rules.network.sshaddress import parse_destination
from api.types.objects import Wire
from api.types.servicestatus import HomeReport, ServiceReport, VolumesReport
from api.types.swarm_views import NodeView, TaskView
from api.types.wireguard import WireGuardNode, WireGuardStatus
from cli.swarm.common import polling
from cli.swarm.nodes import facts, firewall, packages, tunnel, vxlan
from cli.swarm.nodes.add import address_pools, summarize_doctor
from cli.swarm.nodes.rolling import is_build_of
from cli.swarm.nodes.state import State, name_of
from daemon.swarm.state import NodeState, write_state
from manager.allocator.networks import make_ingress_spec

OBJECT = {"Version": {}, "CreatedAt": "", "UpdatedAt": ""}
GOOD = (
    "system=ubuntu\nrelease=24.04\nkernel=6.8.0-31\narchitecture=arm64\nfree_mb=9000\nhas_apt=true\nhas_systemd=true\n"
)


def node(name, *, up=True, leader=False):
    view = {"ID": name, "Description": {"Hostname": name}, "Status": {"State": "ready" if up else "down"}}
    view["Spec"] = {"Role": "manager" if name[0] == "m" else "worker", "Availability": "active"}
    if name[0] == "m":
        view["ManagerStatus"] = {"Leader": leader, "Reachability": "reachable" if up else "unreachable"}
    return msgspec.convert(OBJECT | view, NodeView)


def swarm(*nodes, **services):
    """A service is (the nodes of its tasks, its value of shoal.volumes or "unlabeled" or None)."""
    reports, tasks = [], []
    for name, (places, policy) in services.items():
        homes = [
            HomeReport(slot=1, node_id=place, node=place, node_state="ready", scaled_away=False) for place in places
        ]
        volumes = VolumesReport(policy=policy, homes=homes) if policy not in (None, "unlabeled") else None
        absent = dict.fromkeys(("rollout", "canary", "schedule", "scaling"))
        counts = {"running_tasks": len(places), "desired_tasks": 2}
        lists = {"waiting": [], "leaving": [], "problems": []}
        reports.append(
            ServiceReport(id=name, name=name, mode="replicated", volumes=volumes, **absent, **counts, **lists)
        )
        spec = {"ContainerSpec": {"Mounts": [{"Type": "volume", "Source": "data"}] * bool(policy)}}
        task = {
            "ID": name,
            "Spec": spec,
            "Name": name,
            "Labels": {},
            "ServiceID": name,
            "Status": {"State": "running", "Timestamp": ""},
            "DesiredState": "running",
        }
        tasks += [msgspec.convert(OBJECT | task | {"NodeID": place}, TaskView) for place in places]
    return State(nodes=list(nodes), services=reports, tasks=tasks)


@pytest.mark.parametrize(
    ("serving", "is_needed", "is_replaceable"),
    [
        (["m1", "m2", "m3"], False, True),
        (["m1", "m2"], True, False),
        (["m2", "m3"], False, True),
        (["m2"], False, False),
    ],
)
def test_a_node_is_needed_while_the_majority_needs_its_member(serving, is_needed, is_replaceable):
    state = swarm(node("m1"), node("m2"), node("m3"), db=(["m1", "m2", "m3"], "replicated"))
    state.services[0].volumes.min_serving = 2
    state.services[0].volumes.serving_nodes = serving
    assert bool(state.find_needed_members(state.node("m1"))) is is_needed
    assert bool(state.find_replaceable_members(state.node("m1"))) is is_replaceable


def test_the_leader_is_processed_last():
    state = swarm(node("m1", leader=True), node("m2"), node("w1"))
    assert [name_of(member) for member in state.order_workers_first([])] == ["w1", "m2", "m1"]


def test_a_manager_stays_while_the_quorum_needs_it():
    state = swarm(node("m1"), node("m2"), node("m3", up=False), node("w1"))
    with pytest.raises(Conflict, match="first repair m3"):
        state.check_quorum(state.node("m1"))
    state.check_quorum(state.node("w1"))
    five = swarm(*state.nodes, node("m4"), node("m5"))
    five.check_quorum(five.node("m1"))


@pytest.mark.parametrize(
    ("services", "drained"),
    [
        ({"web": (["w1"], None)}, True),
        ({"web": (["w1", "m1"], None)}, False),
        ({"web": (["w1"], None), "db": (["w1"], "stay")}, True),
        ({"web": (["w1"], None), "db": (["w1"], "move")}, False),
        ({"web": (["w1"], None), "db": (["w1"], "unlabeled")}, False),
    ],
)
def test_a_reboot_drains_only_if_that_helps_and_leaves_volumes_in_use(services, drained):
    state = swarm(node("m1"), node("w1"), **services)
    assert state.needs_drain(state.node("w1")) is drained


def test_a_drain_names_the_services_that_it_interrupts():
    state = swarm(node("m1"), node("w1"), web=(["w1"], None), api=(["w1"], None), both=(["m1", "w1"], None))
    state = msgspec.structs.replace(state, start_first=frozenset({"api"}))
    assert [warning.split()[0] for warning in state.drain_warnings(state.node("w1"))] == ["web"]


def test_only_a_new_problem_stops_the_command():
    before = swarm(node("m1"), node("w1"), node("w2", up=False), web=(["m1", "w1"], None), broken=([], None))
    after = swarm(node("m1"), node("w1", up=False), node("w2", up=False), web=(["m1"], None), broken=([], None))
    assert list(before.find_regressions(before)) == []
    assert list(after.find_regressions(before)) == ["node w1", "service web (1/2)"]


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ("release=22.04", "too old"),
        ("kernel=5.10.0", "5.15"),
        ("architecture=armhf", "arm64"),
        ("has_apt=false", "apt"),
    ],
)
def test_an_unsupported_host_is_refused(line, reason):
    assert list(facts.find_obstacles(facts.parse(GOOD))) == []
    (found,) = facts.find_obstacles(facts.parse(GOOD + line))
    assert reason in found


@pytest.mark.parametrize("text", ["-oProxyCommand=a", "a@-b", "a@b c", "a@b;c", "a@b:0", "a:pw@b", "", "a@b\n"])
def test_an_address_cannot_hold_options_or_commands(text):
    with pytest.raises(InvalidArgument):
        parse_destination(text)


@pytest.mark.parametrize("kind", firewall.KINDS)
def test_vxlan_opens_only_for_nodes(kind):
    script = firewall.build_script(kind, ["10.0.0.2"], 4789, wireguard_port=51820)
    subprocess.run(["sh", "-n"], input=script.encode(), check=True)
    rules = [word for line in script.splitlines() for word in line.split("--add") if "4789" in word]
    assert rules
    assert all("10.0.0.2" in rule for rule in rules)
    with pytest.raises(ValueError, match="address"):
        firewall.build_script(kind, ["any"], 4789)


ORACLE = [
    "-P INPUT ACCEPT",
    "-A INPUT -m state --state RELATED,ESTABLISHED -j ACCEPT",
    "-A INPUT -p icmp -j ACCEPT",
    "-A INPUT -i lo -j ACCEPT",
    "-A INPUT -p tcp -m state --state NEW -m tcp --dport 22 -j ACCEPT",
    "-A INPUT -j REJECT --reject-with icmp-host-prohibited",
    "-A OUTPUT -p tcp -m tcp --dport 80 -j ACCEPT",
]
WEB = "-A INPUT -p tcp -m multiport --dports 80,440:450 -j ACCEPT"
TUNNEL = "-A INPUT -i shoal-wg -j ACCEPT"


@pytest.mark.parametrize(
    ("rules", "refused"),
    [
        (ORACLE, ["80/tcp", "443/tcp", "2377/tcp"]),
        ([*ORACLE, WEB], ["80/tcp", "443/tcp", "2377/tcp"]),
        ([WEB, *ORACLE], ["2377/tcp"]),
        (["-P INPUT DROP", WEB], ["2377/tcp"]),
        (["-A INPUT -s 10.0.0.0/8 -j ACCEPT", *ORACLE], []),
        (["-P INPUT DROP", "-A INPUT -s 10.0.0.0/8 -m state --state NEW,ESTABLISHED -j ACCEPT"], []),
        (["-P INPUT DROP", "-A INPUT -p tcp -m tcp ! --dport 25 -j ACCEPT"], []),
        (["-P INPUT DROP", WEB, "-A INPUT -p udp -m udp --dport 2377 -j ACCEPT"], ["2377/tcp"]),
        (["-P INPUT ACCEPT"], []),
        ([TUNNEL, *ORACLE], ["80/tcp", "443/tcp", "2377/tcp"]),
    ],
)
def test_ports_that_iptables_certainly_refuses(rules, refused):
    found = facts.parse(GOOD + "iptables=" + "\t".join(rules))
    assert facts.refused_ports(found, ["80/tcp", "443/tcp", "2377/tcp"]) == refused


@pytest.mark.parametrize(
    ("own", "address", "is_missing"),
    [
        ("10.0.0.7 fd00::7 ", "10.0.0.77", True),
        ("10.0.0.7 fd00::7 ", "fd00:0::7", False),
        ("10.0.0.7 ", "node.example", False),
        ("", "10.0.0.7", False),
    ],
)
def test_an_advertised_address_that_the_host_certainly_lacks(own, address, is_missing):
    assert facts.lacks_address(facts.parse(f"{GOOD}addresses={own}"), address) is is_missing


@pytest.mark.parametrize(("rules", "refused"), [([TUNNEL, *ORACLE], []), ([*ORACLE, TUNNEL], ["4789/udp"])])
def test_a_rule_for_the_link_opens_ports_in_the_tunnel(rules, refused):
    found = facts.parse(GOOD + "iptables=" + "\t".join(rules))
    assert facts.refused_ports(found, ["4789/udp"], in_tunnel=True) == refused


def test_the_subnet_of_wireguard_must_spare_the_host_and_its_administrator():
    tunnel.check_subnet("192.168.0.0/16", "m1", "fd00::1", facts.Facts(addresses="10.0.0.2 fd00::2 "))
    with pytest.raises(Conflict, match=r"SSH connection comes from 192\.168\.77\.5"):
        tunnel.check_subnet("192.168.0.0/16", "m1", "192.168.77.5", facts.Facts(addresses="10.0.0.2"))
    with pytest.raises(Conflict, match=r"its address 10\.0\.0\.2 is in"):
        tunnel.check_subnet("10.0.0.0/16", "m1", "-", facts.Facts(addresses="10.0.0.2"))


def test_the_subnet_of_wireguard_must_spare_the_networks_of_the_host():
    found = facts.parse(f"{GOOD}addresses=10.0.0.2 \nroutes=0.0.0.0/1 128.0.0.0/1 10.0.0.0/16 ")
    for subnet in ("198.18.0.0/16", "10.1.0.0/16"):
        tunnel.check_subnet(subnet, "m1", "-", found)
    with pytest.raises(Conflict, match=r"its network 10\.0\.0\.0/16 contains WireGuard's subnet 10\.0\.128\.0/17"):
        tunnel.check_subnet("10.0.128.0/17", "m1", "-", found)
    tunnel.check_subnet("10.0.128.0/17", "m1", "-", found, checks_routes=False)


@pytest.mark.parametrize(("repaired_s", "fault"), [(12, ""), (1000, "no response from w2")])
def test_a_repeated_command_waits_for_the_next_check_of_the_tunnel(monkeypatch, repaired_s, fault):
    slept = []

    def get(path, kind):
        if path == "/info":
            return SimpleNamespace(swarm=SimpleNamespace(node_id="w1"))
        state, error = ("ready", "") if sum(slept) > repaired_s else ("failed", "no response from w2")
        w1 = WireGuardNode(node_id="w1", node="w1", address="", endpoint="", behind_nat=False, state=state, error=error)
        return WireGuardStatus(nodes=[w1])

    monkeypatch.setattr(polling, "time", SimpleNamespace(monotonic=lambda: sum(slept), sleep=slept.append))
    assert tunnel.find_lasting_fault(SimpleNamespace(get=get), "w1", 900) == fault


def test_a_port_that_cannot_be_tried_causes_a_warning(capsys):
    vxlan.check(None, [node("m1")], 4789)
    assert "UDP port 4789 was not tried" in capsys.readouterr().err


@pytest.mark.parametrize("address", ["", "10.1.0.2"])
def test_the_port_is_tried_at_a_nodes_data_path_address(tmp_path, address):
    (tmp_path / "swarm").mkdir()
    write_state(tmp_path / "swarm", NodeState(listen_addr="", advertise_addr="10.0.0.2:2377", data_path_addr=address))
    host = SimpleNamespace(
        daemon=SimpleNamespace(get=lambda path, kind: SimpleNamespace(docker_root_dir=str(tmp_path))),
        run=lambda script, *arguments, what: subprocess.check_output(["sh", "-c", script, "sh", *arguments], text=True),
    )
    assert vxlan._data_path_address(host) == address


def test_a_longer_release_number_is_another_release():
    assert [is_build_of(version, "0.3.1") for version in ("0.3.1", "0.3.1+1", "0.3.10")] == [True, True, False]


def test_the_update_of_apts_lists_waits_for_their_lock(tmp_path):
    busy = "E: Could not get lock /var/lib/apt/lists/lock"
    programs = {
        "apt-get": f'[ -e {tmp_path}/tried ] && exit; : >{tmp_path}/tried; echo "{busy}" >&2; exit 100',
        "apt-cache": "echo '  Candidate: 1.2'; echo 'shoal | 1.2 | file:/srv ./ Packages'",
        "sleep": ":",
        "cloud-init": ":",
    }
    for name, text in programs.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{text}\n")
        (tmp_path / name).chmod(0o755)
    script = packages._CANDIDATE.replace(packages.LOG, str(tmp_path / "log"))
    done = subprocess.run(["sh", "-euc", script], env={"PATH": f"{tmp_path}:/usr/bin:/bin"}, capture_output=True)
    assert (done.returncode, done.stdout) == (0, b"1.2\n")

    # A package that is only installed is apt's candidate too.
    (tmp_path / "apt-cache").write_text("#!/bin/sh\n[ $1 = madison ] || echo '  Candidate: 1.2'\n")
    done = subprocess.run(["sh", "-euc", script], env={"PATH": f"{tmp_path}:/usr/bin:/bin"}, capture_output=True)
    assert (done.returncode, done.stdout) == (0, b"")


def package_file(directory, compression="zstd", name="shoal"):
    (directory / "tree/DEBIAN").mkdir(parents=True, mode=0o755)
    fields = f"Package: {name}\nVersion: 1.2+3\nArchitecture: arm64\nMaintainer: a\nDescription: b\n c: d\n"
    (directory / "tree/DEBIAN/control").write_text(fields)
    subprocess.run(["dpkg-deb", f"-Z{compression}", "--build", directory / "tree", directory / "a.deb"], check=True)
    return directory / "a.deb"


@pytest.mark.parametrize("compression", ["zstd", "xz", "gzip", "none"])
def test_the_plan_refuses_a_package_for_another_architecture(tmp_path, compression):
    file = packages.checked_file(str(package_file(tmp_path, compression)))
    assert file.version == "1.2+3"
    assert packages.describe(file, "w1", "aarch64") == packages.describe(file, "w1", "arm64") == str(file.path)
    with pytest.raises(InvalidArgument, match="is for arm64, but w1 needs a package for amd64"):
        packages.describe(file, "w1", "x86_64")


def test_damaged_packages_and_those_of_other_software_are_refused(tmp_path):
    path = package_file(tmp_path, name="other")
    with pytest.raises(InvalidArgument, match="is the package other"):
        packages.checked_file(str(path))
    content = path.read_bytes()
    for size in (0, 30, 100, 150):
        path.write_bytes(content[:size])
        with pytest.raises(InvalidArgument, match="is not a Debian package"):
            packages.checked_file(str(path))


def test_a_new_swarm_avoids_the_usual_subnets_of_clouds_and_keeps_a_large_ingress_network():
    assert address_pools([], None) == ["10.252.0.0/14"]
    assert make_ingress_spec(Wire(pools=address_pools([], None))).ipam_options.configs[0].subnet == "10.255.0.0/16"
    existing = SimpleNamespace(default_addr_pool=["172.28.0.0/16"])
    assert address_pools(["172.28.0.0/16"], None) == address_pools(["172.28.0.0/16"], existing) == ["172.28.0.0/16"]
    for wanted, present in (("nonsense", None), ("fd00::/48", None), ("10.9.0.0/24", None), ("10.9.0.0/16", existing)):
        with pytest.raises(InvalidArgument, match="--default-addr-pool"):
            address_pools([wanted], present)


def test_a_failed_over_service_has_no_data_on_the_down_node_that_last_reported_its_task():
    state = swarm(node("m1"), node("w1", up=False), db=(["m1", "w1"], "move"), cache=(["w1"], "unlabeled"))
    state.services[0].volumes.homes.pop()
    assert (state.data_on(state.node("w1")), state.unprotected_data_on(state.node("w1"))) == ([], ["cache"])


def test_a_new_node_counts_the_warnings_about_volumes():
    printed = "ok       disk: free\nwarning  volumes: a\nfault    volumes: b\nwarning  volumes: c\n"
    fault, summary = summarize_doctor(printed)
    assert fault == "fault    volumes: b"
    assert "status --all shows 2 more" in summary
