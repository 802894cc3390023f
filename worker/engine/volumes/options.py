"""Pure rules of the local volume driver: possible names and options, and the mount from the options."""

import re
from collections.abc import Callable, Mapping

import msgspec
from msgspec.structs import replace

from api.errors import InvalidArgument

NAME = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_.-]+")
NAME_BYTES_MAX = 255
LOCAL = "local"

_OPTIONS = ("type", "o", "device", "size")

_FLAGS = {
    "ro": 1,
    "nosuid": 2,
    "nodev": 4,
    "noexec": 8,
    "sync": 16,
    "dirsync": 128,
    "noatime": 1024,
    "nodiratime": 2048,
    "bind": 4096,
    "rbind": 4096 | 16384,
    "relatime": 1 << 21,
    "strictatime": 1 << 24,
}
_CLEARED = {"rw": 1, "suid": 2, "dev": 4, "exec": 8, "async": 16, "atime": 1024, "diratime": 2048}
_REMOTE = ("nfs", "nfs4", "cifs", "smb3")


class MountPlan(msgspec.Struct, frozen=True):
    """The arguments of mount(2), target aside."""

    source: str
    kind: str
    flags: int
    data: str


def check_name(name: str) -> None:
    """Raises InvalidArgument with Docker's text for an impossible volume name."""
    if len(name.encode()) > NAME_BYTES_MAX:
        raise InvalidArgument(f"volume name is too long: at most {NAME_BYTES_MAX} bytes")
    if len(name) == 1:
        raise InvalidArgument(
            f"create {name}: volume name is too short, names should be at least two alphanumeric characters"
        )
    if NAME.fullmatch(name) is None:
        raise InvalidArgument(
            f'create {name}: "{name}" includes invalid characters for a local volume name, only '
            '"[a-zA-Z0-9][a-zA-Z0-9_.-]" are allowed. If you intended to pass a host directory, use absolute path'
        )


def check_options(name: str, options: Mapping[str, str]) -> None:
    """Raises InvalidArgument for an unknown option, or for options without a mount. `name`: the volume's, for the
    text."""
    for key in options:
        if key not in _OPTIONS:
            raise InvalidArgument(f'create {name}: invalid option: "{key}"')
    if "size" in options:
        raise InvalidArgument(f"create {name}: quota size requested but no quota support")
    # Empty ones count: compose files fill them in from variables.
    missing = next((key for key in ("type", "device") if key not in options), None)
    if options and missing is not None:
        raise InvalidArgument(f'create {name}: missing required option: "{missing}"')


def mount_plan(options: Mapping[str, str]) -> MountPlan | None:
    """The mount over `_data` while the volume is in use; None for a plain directory."""
    if not options.get("type") and not options.get("device"):
        return None
    flags = 0
    data: list[str] = []
    for word in filter(None, options.get("o", "").split(",")):
        if word in _FLAGS:
            flags |= _FLAGS[word]
        elif word in _CLEARED:
            flags &= ~_CLEARED[word]
        else:
            data.append(word)
    kind = options.get("type", "")
    if kind in ("bind", "rbind"):
        flags |= _FLAGS[kind]
    return MountPlan(options.get("device", ""), "none" if flags & 4096 else kind, flags, ",".join(data))


def with_address(plan: MountPlan, lookup: Callable[[str], str]) -> MountPlan:
    """The plan with the server's address in place of its name: the kernel knows no names. `lookup`: from a name or an
    address to an address."""
    if plan.kind not in _REMOTE:
        return plan
    words = plan.data.split(",")
    named = next((word for word in words if word.startswith("addr=")), "")
    if named:
        address_option = f"addr={lookup(named.removeprefix('addr='))}"
        return replace(plan, data=",".join(address_option if word == named else word for word in words))
    server = re.match(r"//([^/]+)", plan.source)
    if plan.kind.startswith("nfs") or server is None:
        return plan
    return replace(plan, source=f"//{lookup(server[1])}{plan.source[server.end() :]}")


def without_password(data: str) -> str:
    """A mount's data for error messages. CIFS escapes a comma in a password as `,,`, and takes `user=NAME%PASSWORD`."""
    return re.sub(r"((?:^|,)(?:pass(?:word)?2?=|user(?:name)?=[^,%]*%))(?:,,|[^,])*", r"\1********", data)
