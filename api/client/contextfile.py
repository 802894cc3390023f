"""Reads and changes what Shoal keeps in a docker context's `meta.json`. Its certificate is in other files."""

import os

import msgspec

from api.client.target import Target, context_file
from api.errors import InvalidArgument
from api.rules.network.managerlist import METADATA_KEY, ManagerList
from base import decoding
from base.atomicfile import write_durably


def read_managers(target: Target) -> ManagerList:
    """Empty if the context has no usable list. The next command that reaches a manager stores one."""
    try:
        stored = msgspec.json.decode(context_file(target.context).read_bytes())["Metadata"][METADATA_KEY]
        known = decoding.from_json(msgspec.json.encode(stored), ManagerList)
    except OSError, msgspec.DecodeError, KeyError, TypeError:
        return ManagerList()
    # `docker context update` keeps the list, also when it points the context at another swarm.
    return known if known.find(target.host) else ManagerList()


def write_managers(target: Target, known: ManagerList, *, new_host: str = "") -> None:
    """`new_host`: the context's address from now on. `docker context update --docker host=` would delete its
    certificate. Raises InvalidArgument."""
    path = context_file(target.context)
    # A name of its own, because commands that run at once notice the same change.
    temporary = path.with_name(f"meta.{os.urandom(8).hex()}")
    try:
        meta = msgspec.json.decode(path.read_bytes())
        if new_host:
            meta["Endpoints"]["docker"]["Host"] = new_host
        meta["Metadata"] = (meta.get("Metadata") or {}) | {METADATA_KEY: known}
        # With the docker CLI's mode, so that the user can still read it after a command with sudo.
        write_durably(temporary, msgspec.json.encode(meta), 0o644)
        temporary.replace(path)
    except (OSError, msgspec.DecodeError) as error:
        raise InvalidArgument(f"cannot change the docker context {target.context} in {path}: {error}") from None
