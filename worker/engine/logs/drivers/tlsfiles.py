"""Loads the TLS files that a container's log options name."""

import errno
import ssl
from collections.abc import Callable, Sequence

from api.errors import Unavailable
from worker.engine.files import pathcalls


async def load_tls(paths: Sequence[str], load: Callable[[], ssl.SSLContext]) -> ssl.SSLContext:
    """Call `load`, which reads `paths`. Raises OSError if they do not respond, and the errors of `load`."""
    try:
        return await pathcalls.run(", ".join(filter(None, paths)) or "the system's CA certificates", load)
    except Unavailable as error:
        raise OSError(errno.EIO, error.message) from None
