"""This node's membership as read from its files at startup. The content of a lost `state.json` is found again
elsewhere."""

import asyncio
import logging
from pathlib import Path

from msgspec.structs import replace

from api.errors import Internal, ShoalError, Unauthorized
from base.clock import Clock
from ca.autolock import KeySealer
from ca.identity import CERTIFICATE, Identity, IdentityStore
from daemon.swarm.addresses import address_towards, choose_addresses, interface_addresses, refresh_addresses
from daemon.swarm.disk import Disk
from daemon.swarm.state import NodeState, commit_membership, read_state, repair_state, write_state
from manager.cluster.recovery import read_manager_addresses
from worker.agent.storage import known_managers

log = logging.getLogger(__name__)


def was_completed(directory: Path, sealer: KeySealer) -> bool:
    """Whether a membership with the mark of a half-made membership was complete at the daemon's end. Removes the mark
    from a complete membership."""
    try:
        whole = read_state(directory) is not None and _load_identity(directory, sealer) is not None
    except Unauthorized:
        whole = True
    except ShoalError, ValueError:
        whole = False
    if whole:
        commit_membership(directory)
    return whole


async def load_membership(
    directory: Path, sealer: KeySealer, clock: Clock, default: str, disk: Disk
) -> tuple[NodeState, Identity]:
    """The membership's addresses, as of now, and the identity. `default` is the daemon's setting for the address.

    Raises Unauthorized while the files are locked, ShoalError or ValueError with the name of a missing file.
    """
    identity = await disk.run(_load_identity, directory, sealer)
    if identity is None:
        raise Internal(f"{directory / 'certificates' / CERTIFICATE} is missing")
    await disk.run(repair_state, directory)
    state = read_state(directory)
    if state is None:
        state = await _recover_addresses(directory, sealer, clock, identity, default)
        log.warning("recreated state.json addr=%s managers=%s", state.advertise_addr, state.remote_managers)
        await disk.run(write_state, directory, state)
    now = refresh_addresses(state, default, interface_addresses())
    if now != state:
        if identity.role == "manager" and now.advertise_addr != state.advertise_addr:
            now = replace(now, moved_from=state.moved_from or state.advertise_addr)
        log.info("this node has moved from=%s to=%s", state.advertise_addr, now.advertise_addr)
        await disk.run(write_state, directory, now)
    return now, identity


def _load_identity(directory: Path, sealer: KeySealer) -> Identity | None:
    return IdentityStore(directory / "certificates", sealer).load()


async def _recover_addresses(
    directory: Path, sealer: KeySealer, clock: Clock, identity: Identity, default: str
) -> NodeState:
    """The content of `state.json`, from elsewhere: a manager's Raft log has the addresses of the node and of the
    managers, the records of tasks have the managers'."""
    own, others = "", await known_managers(directory)
    if identity.role == "manager":
        own, members = await asyncio.to_thread(read_manager_addresses, directory, clock, sealer)
        others = members or others
    listen = f"0.0.0.0:{own.rpartition(':')[2]}" if own else ""
    own = own or next(filter(None, map(address_towards, others)), "")
    remotes = [addr for addr in others if addr != own]
    return choose_addresses(listen, own, default, interface_addresses(), remotes=remotes)
