"""The built-in image: `busybox:latest`, made from Debian's busybox-static, so a first `docker run` works offline.

Deterministic: the same binary always gives the same image id, on every host of a swarm.
"""

import asyncio
import io
import logging
import sqlite3
import tarfile
from collections.abc import Mapping
from pathlib import Path

from api.errors import ShoalError, Unavailable
from base.asyncprograms import communicate
from base.programs import ProgramError
from worker.engine.images import reference as references
from worker.engine.images.model import BUILT_IN, minimal_config
from worker.engine.images.platforms import HOST
from worker.engine.images.store import ImageStore

log = logging.getLogger(__name__)
REFERENCE = "busybox:latest"
_CREATED = "2020-01-01T00:00:00Z"
_MTIME = 1577836800
_LIST_TIMEOUT_S = 20
_DIRECTORIES = {"bin": 0o755, "etc": 0o755, "home": 0o755, "root": 0o700, "tmp": 0o1777, "usr": 0o755}
_SUBDIRECTORIES = {"usr/bin": 0o755, "usr/sbin": 0o755, "var": 0o755, "var/spool": 0o755, "var/www": 0o755}
_FILES = {
    "etc/group": "root:x:0:\ndaemon:x:1:\nbin:x:2:\ntty:x:5:\nmail:x:8:\nwww-data:x:33:\nnobody:x:65534:\n",
    "etc/passwd": (
        "root:x:0:0:root:/root:/bin/sh\n"
        "daemon:x:1:1:daemon:/usr/sbin:/bin/false\n"
        "bin:x:2:2:bin:/bin:/bin/false\n"
        "mail:x:8:8:mail:/var/spool/mail:/bin/false\n"
        "www-data:x:33:33:www-data:/var/www:/bin/false\n"
        "nobody:x:65534:65534:nobody:/home:/bin/false\n"
    ),
    "etc/shadow": "root:*:::::::\ndaemon:*:::::::\nbin:*:::::::\nmail:*:::::::\nwww-data:*:::::::\nnobody:*:::::::\n",
}


def busybox_layer(binary: bytes, applets: list[str]) -> bytes:
    """The layer as an uncompressed tar: the binary, a hard link for each applet, and the files programs look for."""
    output = io.BytesIO()
    with tarfile.open(fileobj=output, mode="w", format=tarfile.USTAR_FORMAT) as archive:

        def add(name: str, kind: bytes, mode: int, data: bytes = b"", link: str = "") -> None:
            member = tarfile.TarInfo(name)
            member.type, member.mode, member.size = kind, mode, len(data)
            member.linkname, member.mtime = link, _MTIME
            archive.addfile(member, io.BytesIO(data))

        for name, mode in sorted({**_DIRECTORIES, **_SUBDIRECTORIES}.items()):
            add(name + "/", tarfile.DIRTYPE, mode)
        add("bin/busybox", tarfile.REGTYPE, 0o755, binary)
        for applet in sorted(set(applets) - {"busybox"}):
            add(f"bin/{applet}", tarfile.LNKTYPE, 0o755, link="bin/busybox")
        add("usr/bin/env", tarfile.SYMTYPE, 0o777, link="../../bin/env")
        for name, text in sorted(_FILES.items()):
            add(name, tarfile.REGTYPE, 0o600 if name == "etc/shadow" else 0o644, text.encode())
    return output.getvalue()


async def _list_applets(binary: Path) -> list[str]:
    process = await asyncio.create_subprocess_exec(
        binary,
        "--list",
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )
    try:
        output, _ = await communicate(process, f"{binary} --list", _LIST_TIMEOUT_S)
    except ProgramError as error:
        raise Unavailable(str(error)) from None
    if process.returncode != 0:
        raise Unavailable(f"{binary} --list failed with status {process.returncode}")
    return [line for line in output.decode("ascii").split() if "/" not in line]


async def ensure_busybox(store: ImageStore, binary: Path) -> str | None:
    """Register `busybox:latest`, unless the name is taken. Returns the image id, or None if it cannot be added."""
    existing = store.index.find(REFERENCE)
    if existing is not None:
        return existing
    try:
        return await add_busybox(store, binary, REFERENCE)
    except FileNotFoundError:
        log.warning("no built-in busybox image: binary is missing path=%s", binary)
        return None
    except (OSError, sqlite3.Error, ShoalError) as error:
        # The daemon must start, or nobody could free the disk. The next start tries again.
        log.warning("no built-in busybox image error=%s", error)
        return None


async def add_busybox(store: ImageStore, binary: Path, name: str, labels: Mapping[str, str] | None = None) -> str:
    """Register an image of `binary` for this host's platform, and return its ID. Raises FileNotFoundError."""
    content = await store.disk.run(binary.read_bytes)
    layer = await store.disk.run(busybox_layer, content, await _list_applets(binary))
    async with store.ingest() as ingestion:
        added = await ingestion.add_layer(await ingestion.put(layer))
        config = {"Cmd": ["sh"], "Env": ["PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"]}
        raw = minimal_config(config | ({"Labels": labels} if labels else {}), [added.diff_id], _CREATED, BUILT_IN, HOST)
        return await ingestion.register(raw, [references.parse(name).tagged()], received=True)
