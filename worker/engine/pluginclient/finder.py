"""Finds plugins by name.

A plugin is a socket `NAME.sock` or `NAME/NAME.sock` in /run/docker/plugins, a file `NAME.spec` (an address) or
`NAME.json` (`Addr`, `TLSConfig`) in /etc/docker/plugins or /usr/lib/docker/plugins, or a plugin run by this engine
(worker.engine.plugins), whose paths are relative to its own root. Every call looks the plugin up again: a restarted
plugin is found again, and a missing plugin is an error with its address, never an endless wait. Before its first use, a
plugin gets some time to appear: after a start of the host, daemon and plugins come up side by side.
"""

import asyncio
import contextlib
import logging
import re
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Protocol

import msgspec

from api.errors import InvalidArgument, NotFound
from api.types.base import Api
from base import decoding
from worker.engine.pluginclient.protocol import (
    VOLUME,
    Address,
    Kind,
    Plugin,
    PluginUnreachable,
    TLSConfig,
    UnknownPlugin,
)

log = logging.getLogger(__name__)
SOCKETS = (Path("/run/docker/plugins"),)
SPECS = (Path("/etc/docker/plugins"), Path("/usr/lib/docker/plugins"))
SUFFIXES = (".spec", ".json")
APPEAR_S = 15.0
"""Time for a plugin to appear and to listen; dockerd's."""
LOOK_AGAIN_S = 0.25
_NAME = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_.:/@-]{0,200}")


class Spec(Api):
    """A `.json` file."""

    addr: str
    name: str = ""
    tls_config: TLSConfig | None = msgspec.field(name="TLSConfig", default=None)


class Managed(Protocol):
    """Plugins run by this engine."""

    def names_of_kind(self, kind: Kind) -> Sequence[str]:
        """The names of enabled plugins of a kind."""
        ...

    def driver_name(self, text: str) -> str:
        """The full name of a managed driver; `text` itself for any other driver."""
        ...

    def find(self, text: str, kind: Kind) -> Plugin | None:
        """None for a plugin not installed here; NotFound for an unusable plugin."""
        ...

    async def ready(self, text: str) -> None:
        """Wait a while for a restarting plugin."""
        ...


class Finder:
    """Looks for plugins, among the managed plugins first."""

    def __init__(
        self,
        sockets: Sequence[Path] = SOCKETS,
        specs: Sequence[Path] = SPECS,
        managed: Managed | None = None,
        *,
        appear_s: float = APPEAR_S,
    ) -> None:
        self._appear_s = appear_s
        self._sockets = sockets
        self._specs = specs
        self._managed = managed
        self._known: dict[tuple[str, str], tuple[object, Plugin]] = {}
        """By name and kind, the plugins that were found through a file, each with what tells its runs apart."""

    def managed_names(self, kind: Kind = VOLUME) -> Sequence[str]:
        """The enabled plugins run by this engine."""
        return self._managed.names_of_kind(kind) if self._managed is not None else ()

    def driver_name(self, name: str) -> str:
        """The driver's full name, for a name with parts left out."""
        return self._managed.driver_name(name) if self._managed is not None else name

    def names(self) -> list[str]:
        """Volume plugins run by this engine, and all other plugins of any kind."""
        names: set[str] = set(self.managed_names())
        for directory in self._sockets:
            names |= {path.stem for pattern in ("*.sock", "*/*.sock") for path in directory.glob(pattern)}
        for directory in self._specs:
            names |= {path.stem for suffix in SUFFIXES for path in directory.glob(f"*{suffix}")}
        return sorted(names)

    def find(self, name: str, kind: Kind = VOLUME) -> Plugin:
        """Raises NotFound, and InvalidArgument for a malformed file."""
        managed = self._managed.find(name, kind) if self._managed is not None else None
        if managed is not None:
            return managed
        if "/" not in name and _NAME.fullmatch(name) is not None:
            for directory in self._sockets:
                for path in (directory / f"{name}.sock", directory / name / f"{name}.sock"):
                    if path.exists():
                        return self._plugin_at(name, Address(socket=path), kind)
            for path in (directory / f"{name}{suffix}" for directory in self._specs for suffix in SUFFIXES):
                if path.exists():
                    return self._plugin_at(name, _read_spec(path), kind)
        raise UnknownPlugin(f'error looking up {kind.words} {name}: plugin "{name}" not found')

    def _plugin_at(self, name: str, address: Address, kind: Kind) -> Plugin:
        """The same object, and so no second handshake, unless the address has changed or a restart has made a new
        socket."""
        run: object = address
        if address.socket is not None:
            with contextlib.suppress(OSError):
                info = address.socket.stat()
                run = (address, info.st_ino, info.st_ctime_ns)
        key = (name, kind.subsystem)
        if key not in self._known or self._known[key][0] != run:
            self._known[key] = (run, Plugin(name, address, kind=kind))
        return self._known[key][1]

    async def wait_for_driver(self, name: str) -> Plugin:
        """As `get_driver`, but waits a while for a plugin to appear, unless the name is impossible."""
        if _NAME.fullmatch(name) is None:
            return await self.get_driver(name)
        until, waiting = time.monotonic() + self._appear_s, False
        while True:
            try:
                await self.find(name).check_listening()
                return await self.get_driver(name)
            except (UnknownPlugin, PluginUnreachable) as error:
                if time.monotonic() >= until:
                    raise
                if not waiting:
                    log.info("waiting for a volume plugin to appear plugin=%r reason=%s", name, error)
            waiting = True
            await asyncio.sleep(LOOK_AGAIN_S)

    async def get_driver(self, name: str, kind: Kind = VOLUME) -> Plugin:
        """The plugin of this name, after the handshake. Raises as `find`; Internal without a response."""
        plugin = self.find(name, kind)
        if self._managed is not None:
            await self._managed.ready(name)
        if not await plugin.activate():
            raise NotFound(f'error looking up {kind.words} {name}: plugin "{name}" does not implement {kind.subsystem}')
        return plugin


def _read_spec(path: Path) -> Address:
    try:
        raw = path.read_bytes()
        spec = decoding.from_json(raw, Spec) if path.suffix == ".json" else Spec(addr=raw.decode().strip())
    except (OSError, UnicodeDecodeError, msgspec.MsgspecError) as error:
        raise InvalidArgument(f"plugin file {path}: {error}") from None
    scheme, separator, rest = spec.addr.partition("://")
    if separator and rest and scheme == "unix":
        return Address(socket=Path(rest))
    if separator and rest and scheme in ("tcp", "http", "https"):
        secure = scheme == "https" or (scheme == "tcp" and spec.tls_config is not None)
        return Address(url=f"{'https' if secure else 'http'}://{rest.rstrip('/')}", tls=spec.tls_config)
    raise InvalidArgument(f"plugin file {path}: {spec.addr!r} is neither unix://path nor tcp://address:port")
