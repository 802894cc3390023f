"""Encrypted overlays: messages to the kernel, and that no key is ever given to it twice to send with."""

import itertools
import random
from collections.abc import Callable

import msgspec
import pytest

from api.rules.network.esp import OVERHEAD_BYTES, is_requested, pair_key
from api.types.dataplane import Overlay, OverlayKey
from api.types.objects import SendingKey
from worker.engine.networks.kernel import xfrm
from worker.engine.networks.kernel.xfrm import ANY, GUARDS, Policy, State
from worker.engine.networks.overlay.sendingkeys import (
    ROTATE_NS,
    DesiredKeys,
    Kernel,
    OwnKey,
    OwnKeys,
    Steps,
    desired_keys,
    plan_steps,
    plan_teardown,
)

HERE, THERE, THIRD = "192.168.9.1", "192.168.9.2", "192.168.9.3"


def packed(text: str) -> bytes:
    """`00*4 0a` stands for four zeros and a ten."""
    parts = (part.partition("*") for part in text.split())
    return b"".join(bytes.fromhex(data) * int(times or 1) for data, _, times in parts)


@pytest.mark.parametrize(
    ("ours", "theirs"),
    [
        (
            xfrm.new_state(State(THERE, 0x1001, HERE, b"\xab" * 20)),
            "00*56 c0a80902 00*14 100132000000c0a80901 00*12 ff*32 00*80 616f68530200000080 00*7 "
            "60001200726663343130362867636d286165732929 00*47 a000000080000000 ab*20 1c00170020 00*20 040000",
        ),
        (
            xfrm.put_policy(Policy(receiver=THERE, spi=0x1001)),
            "c0a80902 00*28 12bfffff 00*4 0200200011 00*11 ff*32 00*64 64 00*7 01 00*7 "
            "44000500c0a80902 00*14 10013200000002 00*19 616f6853 00*4 ff*12",
        ),
        (xfrm.put_policy(Policy()), "00*32 12bfffff 00*4 0200000011 00*11 ff*32 00*64 c8 00*7 0101 00*6"),
        (
            xfrm.put_policy(Policy(inward=True)),
            "00*32 12bfffff 00*4 0200000011 00*11 ff*32 00*64 c8 00*15 "
            "440005 00*21 3200000002 00*19 616f6853 00*4 ff*12",
        ),
        (xfrm.delete_policy(Policy(inward=True)), "00*32 12bfffff 00*4 0200000011 00*19"),
        (xfrm.delete_state(State(THERE, 0x1001)), "c0a80902 00*14 100102003200"),
    ],
)
def test_messages_are_those_of_iproute2(ours: bytes, theirs: str) -> None:
    """Recorded on a little-endian machine, from `ip xfrm` of iproute2 6.1."""
    assert ours.hex() == packed(theirs).hex()


def test_xfrm_states_and_policies_survive_encoding_and_decoding() -> None:
    state = State(THERE, 0xFEDCBA98, HERE, b"k" * 20)
    assert xfrm.read_state(xfrm.new_state(state)) == state
    assert xfrm.read_state(xfrm.new_state(state).replace(b"aohS", b"\1\0\0\0")) is None, "another program's"
    for policy in (*GUARDS, Policy(receiver=THERE, spi=7)):
        assert xfrm.read_policy(xfrm.put_policy(policy)) == policy
    other_port = xfrm.PORT.to_bytes(2, "big")
    assert xfrm.read_policy(xfrm.put_policy(Policy()).replace(other_port, b"\0\x50")) is None
    opened = bytearray(xfrm.put_policy(Policy()))
    opened[161] = 0  # the action: allow, where all was to be dropped
    assert xfrm.read_policy(bytes(opened)) == Policy(intact=False)


def test_repr_hides_keys_and_secrets() -> None:
    secret, key = b"S" * 32, b"K" * 20
    shown = [
        SendingKey(spi=7, secret=secret),
        OwnKey(key=SendingKey(spi=7, secret=secret)),
        OverlayKey(node=HERE, spi=7, key=key),
        State(HERE, 7, key=key),
        network(OverlayKey(node=HERE, spi=7, key=key)),
    ]
    assert not any(mark in repr(shown) for mark in ("SSS", "KKK"))


def test_keys_are_for_one_direction_between_two_nodes() -> None:
    keys = {pair_key(secret, *ends) for secret in (b"a", b"b") for ends in itertools.permutations((HERE, THERE), 2)}
    assert [len(key) for key in keys] == [20] * 4


@pytest.mark.parametrize(
    ("options", "asked"), [({}, False), ({"encrypted": ""}, True), ({"encrypted": "False"}, False)]
)
def test_whether_encryption_is_asked_for(options: dict[str, str], asked: bool) -> None:
    assert is_requested(options) is asked


def test_a_full_packet_fits_the_underlay() -> None:
    inner = 1450 - OVERHEAD_BYTES + 14 + 8 + 8  # Ethernet, VXLAN, UDP
    padded = -(-(inner + 2) // 4) * 4
    assert 20 + 8 + 8 + padded + 16 == 1500


# --- the plan -----------------------------------------------------------------------------------------------------


def network(*keys: OverlayKey, known: tuple[int, ...] = (1, 2)) -> Overlay:
    return Overlay(id="n", name="n", vni=7, pools=[], local=HERE, encrypted=True, keys=list(keys), known=list(known))


def counter(first: int = 1) -> Callable[[], OwnKey]:
    numbers = itertools.count(first)

    def draw() -> OwnKey:
        number = next(numbers)
        return OwnKey(key=SendingKey(spi=number, secret=number.to_bytes(32, "big")))

    return draw


class Host:
    """One host with a kernel that does as it is told."""

    def __init__(self) -> None:
        self.local = HERE
        self.draw = counter()
        self.keys = OwnKeys(now=self.draw(), next=self.draw())
        self.states: set[State] = set()
        self.policies: set[Policy] = set()
        self.given: list[bytes] = []
        """All that the kernel was ever given to send with."""

    def do(self, found: Steps) -> Steps:
        self.keys = found.keys
        self.given += [state.key for state in found.add if state.sender == ANY]
        dropped = {(policy.inward, policy.receiver) for policy in (*found.put, *found.drop_policies)}
        self.policies = {policy for policy in self.policies if (policy.inward, policy.receiver) not in dropped}
        self.policies |= set(found.put)
        assert not self.states & set(found.add), "the kernel refuses what it has"
        self.states = (self.states | set(found.add)) - set(found.drop_states)
        return found

    def follow(self, *peers: str, known: bool = True, now_ns: int = 1, turn: bool = False) -> Steps:
        theirs = {THERE: (10**6, 10**6 + 1), THIRD: (10**6 + 2, 10**6 + 3)}
        keys = {(peer, spi): OverlayKey(node=peer, spi=spi, key=b"k") for peer in peers for spi in theirs[peer]}
        ours = frozenset(own.key.spi for own in self.keys.all()) if known else frozenset[int]()
        kernel = Kernel(frozenset(self.states), frozenset(self.policies))
        return self.do(
            plan_steps(self.keys, DesiredKeys(self.local, keys, ours), kernel, self.draw, now_ns, replace_key=turn)
        )

    def sends(self) -> dict[str, int]:
        """By peer, the key in use; its state must be there."""
        found = {policy.receiver: policy.spi for policy in self.policies - GUARDS}
        assert all(State(peer, spi) in self.states for peer, spi in found.items())
        return found


def test_peers_get_states_and_policies_and_a_second_look_finds_nothing_to_do() -> None:
    host = Host()
    host.follow(THERE, THIRD)
    assert host.sends() == {THERE: 1, THIRD: 1}
    assert host.policies >= GUARDS
    assert sum(state.receiver == HERE for state in host.states) == 4
    assert host.follow(THERE, THIRD).changes == 0


def test_a_key_is_replaced_when_it_is_time_and_the_old_one_stays_for_what_is_on_its_way() -> None:
    host = Host()
    host.follow(THERE, now_ns=5)
    assert not host.follow(THERE, now_ns=ROTATE_NS).turned
    assert not host.follow(THERE, now_ns=5 + ROTATE_NS, known=False).turned, "the others would not understand"
    assert host.follow(THERE, now_ns=5 + ROTATE_NS).turned
    assert host.sends() == {THERE: 2}
    assert State(THERE, 1) in host.states
    host.follow(THERE, turn=True)
    assert host.sends() == {THERE: 3}
    assert State(THERE, 1) not in host.states


def test_a_removed_ipsec_state_is_never_recreated() -> None:
    host = Host()
    host.follow(THERE, THIRD)
    host.states.remove(State(THERE, 1))
    found = host.follow(THERE, THIRD, known=False)
    assert (found.unreachable, host.sends()) == ([THERE], {THIRD: 1})
    found = host.follow(THERE, THIRD)
    assert (found.unreachable, host.sends(), found.turned) == ([], {THERE: 2, THIRD: 2}, False)


def test_a_returning_peer_reuses_its_ipsec_state() -> None:
    host = Host()
    host.follow(THERE, THIRD)
    host.follow(THERE)
    assert host.sends() == {THERE: 1}
    host.follow(THERE, THIRD)
    assert host.sends() == {THERE: 1, THIRD: 1}


def test_a_host_that_moves_takes_the_next_key() -> None:
    """What the others decrypt with follows from its address."""
    host = Host()
    host.follow(THERE)
    host.local = "192.168.9.9"
    assert host.follow(THERE, known=False).unreachable == [THERE]
    host.follow(THERE)
    assert host.sends() == {THERE: 2}
    assert {state.receiver for state in host.states} == {THERE, host.local}


def test_an_spi_that_another_node_has_is_given_up() -> None:
    host = Host()
    host.draw = counter(5)
    theirs = {(THERE, spi): OverlayKey(node=THERE, spi=spi, key=b"k") for spi in (1, 2)}
    host.do(plan_steps(host.keys, DesiredKeys(HERE, theirs, frozenset({1, 2, 5})), Kernel(), host.draw, 1))
    assert host.sends() == {THERE: 5}


def test_no_word_from_the_managers_is_distinguished_from_an_empty_key_list() -> None:
    unspoken = msgspec.structs.replace(network(), keys=None)
    assert desired_keys([unspoken]) is None
    first, second = OverlayKey(node=THERE, spi=7, key=b"k"), OverlayKey(node=THIRD, spi=7, key=b"k")
    said = desired_keys([unspoken, network(first), network(second, known=(2, 3))])
    assert said is not None
    assert (said.peers, said.known) == ([THERE, THIRD], {2})


@pytest.mark.parametrize("seed", range(40))
def test_whatever_happens_no_key_is_given_to_the_kernel_twice(seed: int) -> None:
    """A second state with the key of a first would count from one again: the same nonces."""
    chance, host = random.Random(seed), Host()
    now_ns = 1
    for _ in range(200):
        match chance.randrange(9):
            case 0:
                host.states.clear()  # a reboot, or `ip xfrm state flush`
                host.policies.clear()
            case 1:
                lost = {state for state in host.states if chance.random() < 0.3}
                host.states -= lost
            case 2:
                host.do(plan_teardown(host.keys, Kernel(frozenset(host.states), frozenset(host.policies)), host.draw))
                assert not host.states | host.policies
            case 3:
                before = host.keys
                host.follow(THERE, THIRD, now_ns=now_ns)
                if host.keys != before and chance.random() < 0.5:  # killed after the keys were written down
                    host.states = {state for state in host.states if chance.random() < 0.5}
            case 4:
                host.local = chance.choice((HERE, "192.168.9.9"))
            case _:
                peers = [peer for peer in (THERE, THIRD) if chance.random() < 0.7]
                host.follow(*peers, now_ns=now_ns, known=chance.random() < 0.7, turn=chance.random() < 0.1)
                assert host.policies >= GUARDS
                host.sends()
        now_ns += chance.randrange(ROTATE_NS // 10)
    assert len(host.given) == len(set(host.given)) > 20
