"""GitHub's cache service as builds use it (`type=gha`): the client's settings, and the names of entries. Pure.

BuildKit's names and settings: both engines find each other's caches.
"""

import base64
import binascii
import hashlib
from collections.abc import Mapping, Sequence

import msgspec

from api.errors import InvalidArgument, NotSupported
from worker.engine.registry.decoding import decode_json

VERSION = hashlib.sha256(b"|go-actionscache-1.0").hexdigest()
"""The service keeps entries of different versions apart. All builds have this one."""
_WRITE = 2
"""The bit in the permission of a branch."""
_HOSTED = "results-receiver.actions.githubusercontent.com"
"""Old clients say only by this host that the service speaks the second protocol."""


class _Branch(msgspec.Struct):
    name: str = msgspec.field(name="Scope", default="")
    permission: int = msgspec.field(name="Permission", default=0)


class _Claims(msgspec.Struct):
    """What a token says, as far as it matters here."""

    access: str = msgspec.field(name="ac", default="")
    """A list of branches, as a text."""


class ActionsService(msgspec.Struct, frozen=True):
    """The cache service of a workflow's run."""

    address: str
    """Ends with a slash."""
    token: str
    scope: str
    """The user's name for the cache."""
    readable: Sequence[str]
    """The branches with caches that this run may read, its own first."""
    own: str
    """The branch for new caches."""

    def index_key(self, branch: str) -> str:
        """The entry with the index of a branch's cache, without the number that each new index gets."""
        return f"index-{self.scope}-1-{hashlib.sha256(branch.encode()).hexdigest()[:8]}"


def layer_key(digest: str) -> str:
    """The entry with a layer."""
    return f"buildkit-blob-1-{digest}"


def next_key(key: str, latest: str) -> str:
    """The key of an index that comes after `latest`, "" for none. Entries are never overwritten, so a number identifies
    the newest index. Raises InvalidArgument."""
    number = latest.removeprefix(f"{key}#") if latest else "0"
    if not number.isdecimal():
        raise InvalidArgument(f"invalid build cache: its index is named {latest[:200]!r}")
    return f"{key}#{int(number) + 1}"


def service_of(attributes: Mapping[str, str]) -> ActionsService:
    """The service that a client's `--cache-to` or `--cache-from` names. buildx adds address and token from the
    environment of the workflow. Raises InvalidArgument, NotSupported."""
    token = attributes.get("token", "")
    if not token:
        raise InvalidArgument("token not set for github actions cache")
    version, second = attributes.get("version", ""), attributes.get("url_v2", "")
    if version not in ("", "1", "2"):
        raise InvalidArgument(f"invalid version {version[:40]!r} of the github actions cache: it is 1 or 2")
    address = second if second and version != "1" else attributes.get("url", "")
    if not address.startswith(("http://", "https://")):
        raise InvalidArgument("url not set for github actions cache")
    if not (address == second or version == "2" or _HOSTED in address):
        raise NotSupported("the first version of GitHub's cache service is not offered: the workflow needs the second")
    try:
        branches = decode_json(_parse_claims(token).access, list[_Branch])
    except msgspec.MsgspecError as error:
        raise InvalidArgument(f"invalid token of the github actions cache: {error}") from None
    own = next((branch.name for branch in reversed(branches) if branch.permission & _WRITE), "")
    return ActionsService(
        address=address.rstrip("/") + "/",
        token=token,
        scope=attributes.get("scope", "buildkit"),
        readable=[branch.name for branch in branches],
        own=own,
    )


def _parse_claims(token: str) -> _Claims:
    """The claims of a JSON Web Token. The service alone can verify the signature."""
    parts = token.split(".")
    try:
        if len(parts) != 3:
            raise ValueError("it has not three parts")
        payload = base64.urlsafe_b64decode(parts[1] + "=" * (-len(parts[1]) % 4))
        return decode_json(payload, _Claims)
    except (binascii.Error, ValueError, msgspec.MsgspecError) as error:
        raise InvalidArgument(f"invalid token of the github actions cache: {error}") from None
