"""Plugins as artifacts: pulled, pushed and made like images, in a store of their own.

Invariant: an artifact is kept as long as a plugin needs it, and collected afterwards. Nothing is collected during an
arrival: arriving artifacts belong to no plugin yet.
"""

import contextlib
import errno
from collections.abc import AsyncIterator, Collection, Iterator, Mapping, Sequence
from pathlib import Path

import msgspec

from api.errors import InvalidArgument, NotFound
from api.types.auth import AuthConfig
from api.types.plugin import PluginPrivilege
from base import decoding
from base.clock import Clock
from base.ids import hex_id
from worker.engine.database.records import Records
from worker.engine.files import limits
from worker.engine.files.compression import unpack_archive
from worker.engine.files.difftar import write_layer
from worker.engine.files.root import Root
from worker.engine.files.threadpipe import Incoming, open_blocking_stream
from worker.engine.files.tree import remove_tree
from worker.engine.images.manifest import PLUGIN_CONFIG
from worker.engine.images.model import ReferenceRecord
from worker.engine.images.platforms import HOST
from worker.engine.images.progress import Report
from worker.engine.images.reference import Reference
from worker.engine.images.store import ImageStore
from worker.engine.plugins.config import PluginConfig, parse
from worker.engine.plugins.privileges import check_granted
from worker.engine.registry.config import RegistryConfig
from worker.engine.registry.pull import Puller
from worker.engine.registry.push import Pusher

CONFIG_FILE = "config.json"
ROOT = "rootfs"


class _Quiet:
    """Silences the events of artifacts: users hear of events of plugins."""

    def publish(self, kind: str, action: str, actor_id: str, attributes: Mapping[str, str]) -> None:
        del kind, action, actor_id, attributes


class Artifacts:
    """All artifacts of this host."""

    def __init__(self, records: Records, root: Path, registries: RegistryConfig, clock: Clock) -> None:
        self._store = ImageStore(records, root, _Quiet(), clock)
        self._puller = Puller(self._store, registries, PLUGIN_CONFIG)
        self._pusher = Pusher(self._store, registries, PLUGIN_CONFIG)
        self._spool = root / "incoming"
        self._arriving = 0

    async def start_up(self) -> None:
        """See `ImageStore.start_up`."""
        await self._store.start_up()
        await self._store.disk.run(remove_tree, self._spool)

    async def close(self) -> None:
        await self._store.close()

    @contextlib.contextmanager
    def arrival(self) -> Iterator[None]:
        """Nothing is collected until the end of this block, which makes artifacts, and plugins of them."""
        self._arriving += 1
        try:
            yield
        finally:
            self._arriving -= 1

    async def read_config(self, artifact: str) -> PluginConfig:
        """A plugin's own configuration. Raises NotFound, InvalidArgument."""
        return parse(await self._store.config_bytes(artifact))

    async def layers(self, artifact: str) -> Sequence[Path]:
        """The plugin's unpacked layers, lowest first. Raises NotFound."""
        return (await self._store.resolve(artifact)).layers

    async def remote_config(self, reference: Reference, auth: AuthConfig | None) -> PluginConfig:
        """The configuration of a plugin in a registry, without fetching the plugin. Raises as `pull`."""
        return parse((await self._puller.resolve(reference, auth, HOST)).config)

    async def pull(
        self,
        reference: Reference,
        granted: Sequence[PluginPrivilege] | None,
        auth: AuthConfig | None,
        report: Report,
    ) -> str:
        """Pull the plugin, if its requested privileges are exactly the `granted` ones (None: any); returns its digest.
        Raises InvalidArgument for other privileges, else as `Puller.pull`."""
        reference = reference.tagged()
        if granted is not None:  # checked before the whole plugin is fetched in vain
            check_granted(reference.familiar(), await self.remote_config(reference, auth), granted)
        artifact = await self._puller.pull(reference, auth, report)
        if granted is not None:  # a tag may have moved since
            check_granted(reference.familiar(), await self.read_config(artifact), granted)
        return artifact

    async def push(self, reference: Reference, artifact: str, auth: AuthConfig | None, report: Report) -> str:
        """Raises as `Pusher.push`."""
        await self._store.add_reference(reference, ReferenceRecord(image=artifact))
        return await self._pusher.push(reference, auth, report)

    async def create_from_archive(self, body: AsyncIterator[bytes]) -> str:
        """Make a plugin from an archive with `config.json` and `rootfs/`; returns its digest. Raises
        InvalidArgument."""
        scratch = self._spool / hex_id()
        disk = self._store.disk
        try:
            async with open_blocking_stream(body, "plugin") as came:
                await came.thread.run(_unpack, came, scratch)
            document = await disk.run(_read_config, Root(scratch))
            if not Root(scratch).has_directory(ROOT):
                raise InvalidArgument(f"the plugin's archive has no directory {ROOT}")
            async with self._store.ingest() as ingestion:
                writer = self._store.blobs.writer()
                try:
                    await disk.run(write_layer, scratch / ROOT, writer)
                    ingestion.pin(writer.digest())
                    blob = await disk.run(writer.commit)
                finally:
                    await disk.clean_up(writer.close)
                layer = await ingestion.add_layer(blob, blob)
                document["rootfs"] = {"type": "layers", "diff_ids": [layer.diff_id]}
                return await ingestion.register(msgspec.json.encode(document))
        finally:
            await disk.clean_up(remove_tree, scratch)

    async def collect(self, needed: Collection[str]) -> None:
        """Remove unneeded artifacts, except during an arrival."""
        for artifact in list(self._store.index.images):
            if not self._arriving and artifact not in needed:
                with contextlib.suppress(NotFound):  # two removals at a time find the same artifacts
                    await self._store.remove(artifact, force=True)


def _unpack(came: Incoming, scratch: Path) -> None:
    scratch.mkdir(mode=0o700, parents=True)
    unpack_archive(came.source, scratch)


def _read_config(unpacked: Root) -> dict[str, object]:
    """The plugin's configuration as its author wrote it, checked, and without layers: the engine names the layers."""
    try:
        with unpacked.open_file(CONFIG_FILE, follow=False) as file:
            raw = file.read(limits.CONFIG_MAX + 1)
    except FileNotFoundError:
        raise InvalidArgument(f"the plugin's archive has no {CONFIG_FILE}") from None
    except OSError as error:
        if error.errno != errno.EINVAL:
            raise
        raise InvalidArgument(f"the plugin's {CONFIG_FILE} is a link, or no regular file") from None
    if len(raw) > limits.CONFIG_MAX:
        raise InvalidArgument(f"the plugin's {CONFIG_FILE} is too large")
    parse(raw)
    document = decoding.from_json(raw, dict[str, object])
    return {key: value for key, value in document.items() if key.lower() != "rootfs"}
