"""Volume drivers outside the daemon."""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from api.errors import Internal
from api.types.base import Api
from worker.engine.pluginclient.protocol import ACT_S, ASK_S, Plugin, Refused


class Known(Api):
    """A volume in a plugin's words."""

    name: str = ""
    mountpoint: str | None = ""
    status: dict[str, Any] | None = None
    created_at: str | None = ""


class Capabilities(Api):
    scope: str = "local"


class Response(Api):
    """The union of all responses of VolumeDriver.*."""

    err: str | None = ""
    mountpoint: str | None = ""
    volume: Known | None = None
    volumes: list[Known] | None = None
    capabilities: Capabilities | None = None


class VolumeDriver:
    """A plugin that makes volumes."""

    def __init__(self, plugin: Plugin) -> None:
        self.name, self.directory, self.activate = plugin.name, plugin.directory, plugin.activate
        self._plugin = plugin

    async def create(self, volume: str, options: Mapping[str, str]) -> None:
        await self._call_plugin("Create", {"Name": volume, "Opts": dict(options)}, ACT_S)

    async def remove(self, volume: str) -> None:
        await self._call_plugin("Remove", {"Name": volume}, ACT_S)

    async def mount(self, volume: str, holder: str) -> Path:
        """The volume's path for `holder`. Raises Internal for a relative path."""
        response = await self._call_plugin("Mount", {"Name": volume, "ID": holder}, ACT_S)
        path = Path(response.mountpoint or "")
        if not path.is_absolute():
            raise Internal(
                f"VolumeDriver.Mount: the response of plugin {self.name} has no path: {response.mountpoint!r}"
            )
        return Path(self._plugin.on_host(str(path)))

    async def unmount(self, volume: str, holder: str) -> None:
        await self._call_plugin("Unmount", {"Name": volume, "ID": holder}, ACT_S)

    async def get(self, volume: str) -> Known | None:
        """The plugin's facts about a volume; None for an unknown volume (the protocol has only an error for this).
        Raises Internal without a response."""
        try:
            return self._with_host_mountpoint((await self._call_plugin("Get", {"Name": volume}, ASK_S)).volume)
        except Refused:
            return None

    async def path(self, volume: str) -> str:
        """The volume's present or future path, "" for an unknown path."""
        try:
            return self._plugin.on_host((await self._call_plugin("Path", {"Name": volume}, ASK_S)).mountpoint or "")
        except Refused:
            return ""

    async def list(self) -> Sequence[Known]:
        volumes = (await self._call_plugin("List", {}, ASK_S)).volumes or []
        return [placed for volume in volumes if (placed := self._with_host_mountpoint(volume)) is not None]

    def _with_host_mountpoint(self, known: Known | None) -> Known | None:
        """The same facts, with the mountpoint in the host's form."""
        if known is not None:
            known.mountpoint = self._plugin.on_host(known.mountpoint or "")
        return known

    async def scope(self) -> str:
        """`local` or `global`; local without a response."""
        if not self._plugin.scope:
            try:
                capabilities = (await self._call_plugin("Capabilities", {}, ASK_S)).capabilities
            except Refused:
                capabilities = None
            self._plugin.scope = "global" if capabilities is not None and capabilities.scope == "global" else "local"
        return self._plugin.scope

    async def _call_plugin(self, method: str, body: dict[str, Any], timeout_s: float) -> Response:
        response = await self._plugin.post(f"VolumeDriver.{method}", body, timeout_s, Response)
        if response.err:
            raise Refused(f"VolumeDriver.{method}: {response.err}")
        return response
