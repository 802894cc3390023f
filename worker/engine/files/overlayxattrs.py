"""The extended attributes that overlayfs keeps for itself.

They are `trusted.overlay.*`. A user namespace has no access to these, so there overlays are mounted with `userxattr`,
and use `user.overlay.*`.
"""

from __future__ import annotations

from base.usernamespace import in_user_namespace

USERXATTR = in_user_namespace()
PREFIX = "user.overlay." if USERXATTR else "trusted.overlay."
OPAQUE = PREFIX + "opaque"
PRIVATE = ("trusted.overlay.", PREFIX)
"""Prefixes of the attributes that are never taken from an archive, copied or exported."""
