"""The extended attributes that overlayfs keeps for itself.

They are `trusted.overlay.*`. A user namespace has no access to these, so there overlays are mounted with `userxattr`,
and use `user.overlay.*`.
"""

import errno
import os

from base.usernamespace import is_in_user_namespace

USERXATTR = is_in_user_namespace()
PREFIX = "user.overlay." if USERXATTR else "trusted.overlay."
OPAQUE = PREFIX + "opaque"
PRIVATE = ("trusted.overlay.", PREFIX)
"""Prefixes of the attributes that are never taken from an archive, copied or exported."""


def is_opaque(directory: int) -> bool:
    """Whether an open directory hides the entries of lower layers. Raises OSError."""
    try:
        return os.getxattr(directory, OPAQUE) == b"y"
    except OSError as error:
        if error.errno not in (errno.ENODATA, errno.ENOTSUP):
            raise
        return False
