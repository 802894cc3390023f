"""The load balancer tables, in the real kernel."""

import contextlib
import errno
import random
import socket
import subprocess
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

import pytest

from api import errors
from tests.support.waiting import until
from worker.engine.networks.kernel import nftelements
from worker.engine.networks.kernel.conntrack import forget_backends, forget_ended
from worker.engine.networks.kernel.nft import Context, apply_here, list_here, tokenize
from worker.engine.networks.kernel.rtnl import RouteSocket
from worker.engine.networks.kernel.sysctls import write_sysctl
from worker.engine.networks.overlay import loadbalancer
from worker.engine.syscalls import netns

IP_PKTINFO = 8


def change(table, before, after) -> None:
    if encoded := nftelements.encode_transaction(table, *loadbalancer.diff_elements(before, after)):
        nftelements.commit_here(encoded)


def listing(whole: str, table: str, *steps, families=("ip",)) -> list[str]:
    def work() -> str:
        apply_here(whole)
        for before, after in steps:
            change(table, before, after)
        return list_here(*(f"{family} {table}" for family in families))

    listed = netns.run_in_new_namespace(work)
    assert listed
    return tokenize(listed)


STATES: list[dict[str, tuple[str, ...]]] = [
    {},
    {"10.1.0.2": ()},
    {"10.1.0.2": ("10.1.0.3",), "10.1.0.9": ()},
    {"10.1.0.2": ("10.1.0.3", "10.1.0.4"), "10.1.0.9": ("10.1.0.6",)},
    {"10.1.0.9": ("10.1.0.6", "10.1.0.7", "10.1.0.8"), "fd00::a01:2": ("fd00::a01:3", "fd00::a01:4")},
    {"fd00::a01:2": ("fd00::a01:4",), "fd00::a01:9": ()},
]


@pytest.mark.root
@pytest.mark.parametrize("before", STATES)
@pytest.mark.parametrize("after", STATES)
def test_changing_a_table_comes_to_the_same_as_writing_it_again(
    before: dict[str, tuple[str, ...]], after: dict[str, tuple[str, ...]]
) -> None:
    whole, listed = partial(loadbalancer.whole_client, ipv6=True), partial(listing, families=("ip", "ip6"))
    assert listed(whole(before), loadbalancer.TABLE, (before, after)) == listed(whole(after), loadbalancer.TABLE)


MESH_STATES: list[dict[loadbalancer.Entrance, list[tuple[str, int]]]] = [
    {},
    {("tcp", 80, "192.0.2.1"): [("10.1.0.3", 80)], ("udp", 53, "192.0.2.1"): [], ("tcp", 81): [("10.1.0.6", 8081)]},
    {("tcp", 80, "192.0.2.1"): [], ("tcp", 80, "192.0.2.2"): [("10.1.0.3", 80), ("10.1.0.4", 80)]},
    {("tcp", 80): []},
    {("tcp", 80): [("10.1.0.3", 80)], ("udp", 53): []},
    {("tcp", 80): [("10.1.0.3", 80), ("10.1.0.4", 80)], ("tcp", 81): [("10.1.0.6", 8081)]},
    {("udp", 53): [("10.1.0.3", 53)], ("tcp", 81): [("10.1.0.6", 8081), ("10.1.0.7", 8081)]},
]


@pytest.mark.root
@pytest.mark.parametrize("before", MESH_STATES)
@pytest.mark.parametrize("after", MESH_STATES)
def test_changing_the_mesh_comes_to_the_same_as_writing_it_again(
    before: loadbalancer.Publications, after: loadbalancer.Publications
) -> None:
    for table, whole in (
        ("shoal_mesh", lambda state: loadbalancer.whole_mesh("shoal_mesh", state)),
        (loadbalancer.INGRESS_SANDBOX, lambda state: loadbalancer.whole_ingress_sandbox(state, "eth0")),
    ):
        if table == loadbalancer.INGRESS_SANDBOX and any(len(key) == 3 for key in (*before, *after)):
            continue  # the ingress sandbox's ports answer on all of its addresses
        assert listing(whole(before), table, (before, after)) == listing(whole(after), table)


@pytest.mark.root
def test_the_tables_of_the_mesh_are_ones_that_the_kernel_takes() -> None:
    publications = {("tcp", 80): [("10.0.0.1", 80), ("10.0.0.2", 81)], ("tcp", 81): [], ("udp", 53): [("10.0.0.1", 53)]}

    def listed(commands: str, table: str) -> str:
        context = Context()
        try:
            context.run(commands)
            context.run(commands)  # replaces itself
            return context.run(f"list table ip {table}")
        finally:
            context.free()

    host = netns.run_in_new_namespace(
        lambda: listed(loadbalancer.whole_mesh("shoal_x_mesh", publications), "shoal_x_mesh")
    )
    gate = netns.run_in_new_namespace(
        lambda: listed(loadbalancer.whole_ingress_sandbox(publications, "eth0"), loadbalancer.INGRESS_SANDBOX)
    )
    assert "tcp . 80 . 1 : 10.0.0.2 . 81" in host
    assert "elements = { tcp . 81 }" in host
    assert "masquerade" not in host, "the client's address is kept"
    assert 'oifname "eth0" ct status dnat masquerade' in gate


def test_two_listings_of_one_table_have_the_same_tokens() -> None:
    assert tokenize("{ 1 : a, 2 : b }") == tokenize("{ 2 : b, 1 : a }")
    assert tokenize("{ 1 : a }") != tokenize("{ 1 : b }")


@pytest.mark.root
def test_udp_flows_to_a_backend_that_left_are_forgotten_and_no_others() -> None:
    def inside() -> tuple[list[bytes], int, int]:
        with RouteSocket() as route:
            route.set_up(1)
            for last in (2, 3, 4):
                route.add_address(1, f"10.5.0.{last}", 32)
        old, new, client = (socket.socket(socket.AF_INET, socket.SOCK_DGRAM) for _ in range(3))
        with old, new, client:
            for sock, address in ((old, "10.5.0.3"), (new, "10.5.0.4")):
                sock.bind((address, 99))
                sock.settimeout(2)
            before, after = {"10.5.0.2": ("10.5.0.3",)}, {"10.5.0.2": ("10.5.0.4",)}
            apply_here(loadbalancer.whole_client(before))
            client.connect(("10.5.0.2", 99))
            client.send(b"first")
            seen = [old.recv(9)]
            change(loadbalancer.TABLE, before, after)
            others = forget_backends({"10.5.0.4"})
            forgotten = forget_backends({"10.5.0.3"})
            client.send(b"second")
            return [*seen, new.recv(9)], others, forgotten

    assert netns.run_in_new_namespace(inside) == ([b"first", b"second"], 0, 1)


@pytest.mark.root
def test_a_virtual_ipv6_address_reaches_current_backends_and_refuses_without_any() -> None:
    vip, first, second = places = [f"fd00::{last}" for last in (2, 3, 4)]

    def usable(address: str) -> bool:
        with socket.socket(socket.AF_INET6, socket.SOCK_DGRAM) as probe:
            probe.bind((address, 0))
            probe.settimeout(0.1)
            with contextlib.suppress(OSError):
                probe.sendto(b"self", probe.getsockname())
                return probe.recv(9) == b"self"
            return False

    def inside() -> tuple[bytes, int, bytes]:
        write_sysctl("ipv6/conf/all/disable_ipv6", "0")
        with RouteSocket() as route:
            route.set_up(1)
            for address in places:
                route.add_address6(1, address, 128)
        until(lambda: all(map(usable, places)), what="the kernel to take packets for the addresses")
        old, new, client = (socket.socket(socket.AF_INET6, socket.SOCK_DGRAM) for _ in range(3))
        with old, new, client:
            for sock, address in ((old, first), (new, second)):
                sock.bind((address, 99))
                sock.settimeout(2)
            apply_here(loadbalancer.whole_client({vip: (first,)}, ipv6=True))
            client.connect((vip, 99))
            client.send(b"one")
            seen = old.recv(9)
            change(loadbalancer.TABLE, {vip: (first,)}, {vip: (second,)})
            forgotten = forget_backends({first, "10.5.0.3"})
            client.send(b"two")
            seen += new.recv(9)
        change(loadbalancer.TABLE, {vip: (second,)}, {vip: ()})
        with socket.socket(socket.AF_INET6) as refused:
            refused.settimeout(2)
            refused.bind((first, 0))
            return seen, forgotten, refused.connect_ex((vip, 99))

    assert netns.run_in_new_namespace(inside) == (b"onetwo", 1, errno.ECONNREFUSED)


TCP_REPAIR = 19
"""Linux: a socket in this state closes without a word, as one does whose last words are lost."""


@pytest.mark.root
def test_a_reused_client_port_does_not_reach_a_removed_task() -> None:
    """Some kernels send the second connection along the first one's flow, and others replace that flow themselves.
    Without `forget_ended`, the former refuse the connection."""

    def inside() -> tuple[int, bytes]:
        with RouteSocket() as route:
            route.set_up(1)
            for last in (2, 3, 4):
                route.add_address(1, f"10.5.0.{last}", 32)
        before, after = {"10.5.0.2": ("10.5.0.3",)}, {"10.5.0.2": ("10.5.0.4",)}
        apply_here(loadbalancer.whole_client(before))

        @contextmanager
        def connected() -> Iterator[socket.socket]:
            with socket.socket() as client:
                client.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                client.settimeout(2)
                client.bind(("10.5.0.2", 5000))
                client.connect(("10.5.0.2", 99))
                yield client

        with socket.create_server(("10.5.0.3", 99)) as old, connected() as client, old.accept()[0] as there:
            for end in (client, there):
                end.setsockopt(socket.IPPROTO_TCP, TCP_REPAIR, 1)
        change(loadbalancer.TABLE, before, after)
        with socket.create_server(("10.5.0.4", 99)) as new:
            others = forget_ended({"10.5.0.4", "10.5.0.9"})
            forget_ended({"10.5.0.3"})
            with connected() as client, new.accept()[0] as there:
                client.send(b"here")
                return others, there.recv(9)

    assert netns.run_in_new_namespace(inside) == (0, b"here")


def connect_from_fixed_port(address: str, port: int) -> int:
    """Connect from 10.5.0.3:5000. Return the error number, or 0."""
    with socket.socket() as client:
        client.settimeout(0.9)  # too short for a second SYN
        client.bind(("10.5.0.3", 5000))
        return client.connect_ex((address, port))


@pytest.mark.root
@pytest.mark.parametrize(
    ("address", "service", "backend"),
    [
        pytest.param("10.5.0.2", ("tcp", 99), ("10.5.0.3", 99), id="port"),
        pytest.param("127.0.0.1", ("tcp", 99), ("10.5.0.3", 99), id="loopback"),
        pytest.param("10.5.0.2", ("tcp", 99, "10.5.0.2"), ("10.5.0.3", 99), id="port-of-one-address"),
        pytest.param("10.5.0.2", "10.5.0.2", "10.5.0.3", id="vip"),
    ],
)
def test_a_client_port_that_was_refused_reaches_the_next_task(address, service, backend) -> None:
    def inside() -> tuple[int, int]:
        with RouteSocket() as route:
            route.set_up(1)
            for last in (2, 3):
                route.add_address(1, f"10.5.0.{last}", 32)
        before, after = {service: ()}, {service: (backend,)}
        if isinstance(service, str):
            apply_here(loadbalancer.whole_client(before))
        else:
            apply_here(loadbalancer.whole_mesh(loadbalancer.TABLE, before))
        with socket.create_server((address, 99)):  # as the daemon reserves the port
            without_task = connect_from_fixed_port(address, 99)
        change(loadbalancer.TABLE, before, after)
        with socket.create_server(("10.5.0.3", 99)):
            return without_task, connect_from_fixed_port(address, 99)

    assert netns.run_in_new_namespace(inside) == (errno.ECONNREFUSED, 0)


@pytest.mark.root
def test_a_port_without_a_task_does_not_refuse_connections_to_other_hosts() -> None:
    def inside() -> int:
        with RouteSocket() as route:
            route.set_up(1)
            route.add_address(1, "10.5.0.3", 32)
        subprocess.run(["ip", "link", "add", "near", "up", "type", "veth", "peer", "name", "far"], check=True)
        subprocess.run(["ip", "route", "add", "10.6.0.0/24", "dev", "near"], check=True)
        apply_here(loadbalancer.whole_mesh("mesh", {("tcp", 99): ()}))
        return connect_from_fixed_port("10.6.0.1", 99)

    assert netns.run_in_new_namespace(inside) == errno.EAGAIN, "the client waits for the other host"


@pytest.mark.root
@pytest.mark.parametrize("count", [1, 2, 3, 5, 9])
@pytest.mark.parametrize("by_port", [False, True])
def test_backends_get_equal_shares(count: int, by_port: bool) -> None:
    backends = [f"127.0.1.{number + 1}" for number in range(count)]
    flows = 300 * count

    def inside() -> Counter:
        with RouteSocket() as route:
            route.set_up(1)
        if by_port:
            apply_here(loadbalancer.whole_mesh("mesh", {}, 16))
            change("mesh", {}, {("udp", 53): [(backend, 99) for backend in backends]})
        else:
            apply_here(loadbalancer.whole_client({}, 16))
            change(loadbalancer.TABLE, {}, {"127.0.0.2": backends})
        shares = Counter()
        with socket.socket(type=socket.SOCK_DGRAM) as server:
            server.setsockopt(socket.IPPROTO_IP, IP_PKTINFO, 1)
            server.bind(("", 99))
            server.settimeout(2)
            for number in range(flows):
                with socket.socket(type=socket.SOCK_DGRAM) as client:
                    client.bind(("127.0.0.1", 2000 + number))
                    client.sendto(b"x", ("127.0.0.2", 53 if by_port else 99))
                shares[socket.inet_ntoa(server.recvmsg(1, 64)[1][0][2][8:])] += 1
        return shares

    shares = netns.run_in_new_namespace(inside)
    assert shares.keys() == set(backends)
    assert all(190 < share < 410 for share in shares.values()), shares  # more than six standard deviations


def test_backends_keep_their_slots() -> None:
    rng, slots = random.Random(1), ()
    for _ in range(500):
        wanted = sorted(rng.sample(range(12), rng.randrange(12)))
        before, slots = slots, loadbalancer.keep_slot_order(slots, wanted)
        assert sorted(slots) == wanted
        assert all(old == new for old, new in zip(before, slots, strict=False) if old in wanted)


def test_one_more_backend_among_many_is_one_element() -> None:
    many = [f"10.1.{number // 200}.{number % 200 + 2}" for number in range(900)]
    more = loadbalancer.keep_slot_order(many, sorted([*many, "10.1.0.1"]))
    deleted, added = loadbalancer.diff_elements({"10.1.9.9": many}, {"10.1.9.9": more})
    assert (deleted, [rule.text for rule in added]) == (set(), ["10.1.9.9 . 900 : 10.1.0.1"])


@pytest.mark.root
def test_a_large_change_is_one_transaction_and_a_failed_one_changes_nothing() -> None:
    many = {f"10.2.{number // 200}.{number % 200}": ("10.1.0.3", "10.1.0.4") for number in range(2000)}

    def inside() -> str:
        apply_here(loadbalancer.whole_client({}))
        start = nftelements.read_generation()
        change(loadbalancer.TABLE, {}, many)
        with pytest.raises(errors.Internal, match="No such file"):
            change(loadbalancer.TABLE, {"10.9.9.9": ()}, {"10.9.9.8": ()})
        assert nftelements.read_generation() == start + 1
        return list_here(f"ip {loadbalancer.TABLE}")

    assert tokenize(netns.run_in_new_namespace(inside)) == listing(loadbalancer.whole_client(many), loadbalancer.TABLE)
