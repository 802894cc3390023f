"""Chooses the keys with which this host encrypts packets on encrypted overlays, and the kernel's states and policies.
Pure.

Each host encrypts with its own secret. The managers send the derived keys to the other hosts on its networks: those of
the present secret, and early enough those of the next secret. So a host can change its key alone, without losing
packets.

Invariant: a state is made only once for each secret and receiver. The kernel counts a state's packets, and the count is
part of the nonce. When a state is lost, its count is lost too, so its secret must not be used again. The next secret
replaces it.
"""

from collections.abc import Callable, Collection, Mapping, Sequence

import msgspec

from api.rules.network.esp import direction_name, pair_key
from api.types.dataplane import Overlay, OverlayKey
from api.types.objects import SendingKey
from worker.engine.networks.kernel.xfrm import ANY, GUARDS, Policy, State

ROTATE_NS = 12 * 3600 * 1_000_000_000
"""How long a secret is sent with."""


class OwnKey(msgspec.Struct, frozen=True, kw_only=True):
    """One secret, and the pairs of addresses for which a state may have been made."""

    key: SendingKey
    used: frozenset[str] = frozenset()


class OwnKeys(msgspec.Struct, frozen=True, kw_only=True):
    """The secrets in the order of their use. `since_ns`: first use of `now`; 0 before the first use."""

    past: OwnKey | None = None
    now: OwnKey
    next: OwnKey
    since_ns: int = 0

    def all(self) -> list[OwnKey]:
        return [key for key in (self.past, self.now, self.next) if key is not None]

    def rotate(self, fresh: OwnKey) -> OwnKeys:
        """`next` takes over."""
        return OwnKeys(past=self.now, now=self.next, next=fresh)


class DesiredKeys(msgspec.Struct, frozen=True):
    """The managers' state for all encrypted networks of this host."""

    local: str
    """This host's underlay address."""
    keys: Mapping[tuple[str, int], OverlayKey]
    """Of the other hosts, by sender and SPI."""
    known: frozenset[int]
    """This host's keys that the other hosts have."""

    @property
    def peers(self) -> list[str]:
        return sorted({sender for sender, _ in self.keys})


def desired_keys(networks: Collection[Overlay]) -> DesiredKeys | None:
    """None if the managers have sent nothing since the daemon's start. The kernel's state stays then."""
    spoken = [network for network in networks if network.encrypted and network.keys is not None]
    if not spoken:
        return None
    return DesiredKeys(
        local=spoken[0].local,
        keys={(key.node, key.spi): key for network in spoken for key in network.keys or ()},
        known=frozenset.intersection(*(frozenset(network.known) for network in spoken)),
    )


class Kernel(msgspec.Struct, frozen=True):
    """The kernel's states and policies of this program."""

    states: frozenset[State] = frozenset()
    policies: frozenset[Policy] = frozenset()


class Steps(msgspec.Struct, frozen=True):
    """The changes, in this order. The keys are written to disk first."""

    keys: OwnKeys
    add: Sequence[State] = ()
    put: Sequence[Policy] = ()
    drop_policies: Sequence[Policy] = ()
    drop_states: Sequence[State] = ()
    unreachable: Sequence[str] = ()
    """Peers that can't be reached until the other hosts have the next key."""
    turned: bool = False
    """The next key is used because the old key has reached its age, not because of a fault."""

    @property
    def changes(self) -> int:
        return len(self.add) + len(self.put) + len(self.drop_policies) + len(self.drop_states)


def is_rotation_due(keys: OwnKeys, now_ns: int) -> bool:
    return bool(keys.since_ns) and now_ns - keys.since_ns >= ROTATE_NS


def plan_steps(
    keys: OwnKeys,
    desired: DesiredKeys,
    kernel: Kernel,
    draw: Callable[[], OwnKey],
    now_ns: int,
    *,
    replace_key: bool = False,
) -> Steps:
    """The changes from the kernel's present state to the wanted state.

    Args:
        draw: makes a secret.
        replace_key: use the next key from now on, if the other hosts have this key.
    """
    theirs = {spi for _, spi in desired.keys}
    if keys.next.key.spi in theirs:  # another host uses the same SPI, so receivers could not tell the two keys apart
        keys = msgspec.structs.replace(keys, next=draw())
    lost = broken = [peer for peer in desired.peers if _is_state_lost(keys.now, desired.local, peer, kernel)]
    wants = replace_key or is_rotation_due(keys, now_ns) or bool(lost) or keys.now.key.spi in theirs
    turned = wants and keys.next.key.spi in desired.known
    if turned:
        keys = keys.rotate(draw())
        lost = [peer for peer in desired.peers if _is_state_lost(keys.now, desired.local, peer, kernel)]

    reached = [peer for peer in desired.peers if peer not in lost]
    outward = {_outbound_state(keys.now, desired.local, peer) for peer in reached}
    inward = {State(desired.local, key.spi, key.node, key.key) for key in desired.keys.values()}
    used = keys.now.used | {direction_name(desired.local, peer) for peer in reached}
    if used != keys.now.used:
        now = msgspec.structs.replace(keys.now, used=used)
        keys = msgspec.structs.replace(keys, now=now, since_ns=keys.since_ns or now_ns)
    # A peer that has left may come back, so its state stays until the key is replaced.
    own = {key.key.spi for key in keys.all()}
    policies = GUARDS | {Policy(receiver=peer, spi=keys.now.key.spi) for peer in reached}
    packets = {(policy.inward, policy.receiver) for policy in policies}
    return Steps(
        keys=keys,
        add=[state for state in (*inward, *outward) if state not in kernel.states],
        put=[policy for policy in policies if policy not in kernel.policies],
        drop_policies=[policy for policy in kernel.policies if (policy.inward, policy.receiver) not in packets],
        drop_states=[
            state for state in kernel.states if state not in inward and not (state.sender == ANY and state.spi in own)
        ],
        unreachable=lost,
        turned=turned and not broken,
    )


def plan_teardown(keys: OwnKeys, kernel: Kernel, draw: Callable[[], OwnKey]) -> Steps:
    """The changes after the last encrypted network has gone: remove everything, and replace a used key."""
    if keys.now.used:
        keys = OwnKeys(now=keys.next, next=draw())
    return Steps(keys=keys, drop_policies=list(kernel.policies), drop_states=list(kernel.states))


def _is_state_lost(key: OwnKey, local: str, peer: str, kernel: Kernel) -> bool:
    """Whether the state for this peer was lost, or was made when this host had another address."""
    return (direction_name(local, peer) in key.used) != (_outbound_state(key, local, peer) in kernel.states)


def _outbound_state(key: OwnKey, local: str, peer: str) -> State:
    return State(peer, key.key.spi, key=pair_key(key.key.secret, local, peer))
