"""Whether this process runs in a user namespace, such as an unprivileged LXC container.

Root has all capabilities there, but they count only for the namespace's own objects. It can't make device nodes, set
`trusted.*` attributes, raise hard resource limits or exceed the host's limits for socket buffers.
"""

from functools import cache
from pathlib import Path


@cache
def is_in_user_namespace() -> bool:
    """Only the initial namespace maps all IDs to themselves."""
    try:
        return Path("/proc/self/uid_map").read_text().split() != ["0", "0", str(2**32 - 1)]
    except FileNotFoundError:  # a kernel without user namespaces
        return False


def unmapped_ids(uid: int, gid: int) -> str:
    """An error message if the namespace lacks this user or group ID; otherwise empty."""
    if is_in_user_namespace():
        for kind, number in (("uid", uid), ("gid", gid)):
            ranges = [line.split() for line in Path(f"/proc/self/{kind}_map").read_text().splitlines()]
            if not any(0 <= number - int(first) < int(count) for first, _, count in ranges):
                return (
                    f"{kind} {number} is not mapped in the user namespace that shoald runs in: "
                    "map more IDs (lxc.idmap), or use lower ones"
                )
    return ""
