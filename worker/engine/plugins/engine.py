"""Plugins of this host: installed, enabled, found by their users, disabled, removed (v1.24 section 3.6).

Invariants: a plugin's record has the requested state, and is durable before the response. After any crash `start_up`
makes the records true: enabled plugins run (a process from before is taken up), disabled plugins do not, and leftovers
without a record are removed. Changes of a plugin take turns.
"""

import asyncio
import logging
import os
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Mapping, Sequence
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from api.errors import Conflict, Internal, InvalidArgument, NotFound, ShoalError
from api.types.auth import AuthConfig
from api.types.plugin import FirstPlugin, PluginPrivilege
from api.types.plugin import Plugin as PluginShown
from base.clock import Clock
from base.ids import hex_id, with_prefix
from base.locks import KeyedLocks
from base.offload import Pool
from base.supervise import TaskOwner
from worker.engine.database.records import Delete, Put, Records
from worker.engine.images import reference as references
from worker.engine.images.progress import Message, Report, ignore_progress, run_with_progress
from worker.engine.images.reference import Reference
from worker.engine.interfaces import Events
from worker.engine.pluginclient.protocol import Address, Kind, Plugin
from worker.engine.plugins import roots, settings
from worker.engine.plugins.artifacts import Artifacts
from worker.engine.plugins.config import PluginConfig, check_supported
from worker.engine.plugins.filters import make_matcher
from worker.engine.plugins.instance import LISTEN_S, Instance
from worker.engine.plugins.model import TABLE, PluginRecord, placeholder_record
from worker.engine.plugins.plan import SHORT, PluginPaths
from worker.engine.plugins.privileges import required_privileges
from worker.engine.plugins.runner import Runner
from worker.engine.plugins.views import to_api_plugin, to_v1_24_plugin
from worker.engine.registry.config import RegistryConfig

log = logging.getLogger(__name__)

DISK_THREADS = 2
ID_CHARACTERS_MIN = 4
"""Of the beginning of an id; drivers are found by name alone."""
RESTORE_S = 15.0
"""Time that a start of the daemon waits for its plugins."""
READY_S = 10.0
"""Time that a plugin's user waits for a restarting plugin."""


class Plugins:
    """The backend of the /plugins endpoints, and `worker.engine.pluginclient.finder.Managed`."""

    def __init__(
        self, data_root: Path, exec_root: Path, registries: RegistryConfig, events: Events, clock: Clock, binary: str
    ) -> None:
        self._installed = data_root / "plugins/installed"
        self._sockets = exec_root / "plugins"
        directory = data_root / "plugins"
        self._records = Records(
            directory / "plugins.db", traces=[self._installed, directory / "layers"], spare=exec_root / "late"
        )
        self._artifacts = Artifacts(self._records, data_root / "plugins", registries, clock)
        self._events = events
        self._clock = clock
        self._disk = Pool("plugins", DISK_THREADS)
        self._runner = Runner(exec_root / "p", binary, self._disk, clock)
        self._owner = TaskOwner("plugins")
        self._plugins: dict[str, PluginRecord] = {}
        """By full name."""
        self._configs: dict[str, PluginConfig] = {}
        """By full name."""
        self._instances: dict[str, Instance] = {}
        """Running plugins, by full name."""
        self._locks = KeyedLocks()
        """By full name."""
        self.volumes_of: Callable[[str], Sequence[str]] = lambda _driver: ()
        """The volumes of a driver; joined by the daemon."""
        self.logged_by: Callable[[str], Sequence[str]] = lambda _driver: ()
        """The running containers with a log driver; joined by the daemon."""

    # --- life -------------------------------------------------------------------------------------------------------

    async def start_up(self) -> None:
        """Read the records and make them true. Returns once every enabled plugin runs or has failed once, or after a
        while: a hanging plugin does not keep the engine from its other work."""
        await self._records.open()
        await self._artifacts.start_up()
        good, bad = await self._records.partition_readable(TABLE, PluginRecord)
        for record in [*good.values(), *(placeholder_record(key, damaged) for key, damaged in bad.items())]:
            self._plugins[record.full_name] = record
            try:
                self._configs[record.full_name] = await self._artifacts.read_config(record.artifact)
            except (ShoalError, OSError) as error:
                log.error("plugin is damaged: remove it plugin=%s error=%s", record.full_name, error)
                self._configs[record.full_name] = PluginConfig()
        await self._remove_leftovers()
        enabled = [record for record in self._plugins.values() if record.enabled]
        restores = [
            self._owner.spawn(self._restore_plugin(record), name=f"restore {record.full_name}") for record in enabled
        ]
        if restores:
            await asyncio.wait(restores, timeout=RESTORE_S)

    async def _restore_plugin(self, record: PluginRecord) -> None:
        async with self._locks.of(record.full_name):
            try:
                instance = await self._make_instance(record)
            except ShoalError as error:
                log.error("plugin can't run plugin=%s error=%s", record.full_name, error)
                return
            self._instances[record.full_name] = instance
            await instance.adopt()

    async def _remove_leftovers(self) -> None:
        """Remove the leftovers of a crash: processes of disabled plugins, unneeded directories and artifacts."""
        if not self._records.whole:
            log.warning("plugins that no record names are left alone, for records may be missing")
            return
        enabled = {record.id for record in self._plugins.values() if record.enabled}
        if await self._disk.run(self._runner.has_left):
            runtime = await self._runner.runtime()
            for left in await runtime.known_ids():
                if left not in enabled:
                    log.info("ending a plugin that shall not run id=%s", left[:SHORT])
                    try:
                        await runtime.delete(left)
                    except (ShoalError, OSError) as error:  # must not keep the daemon from starting
                        log.error("failed to remove a plugin's process id=%s error=%s", left[:SHORT], error)
        known = {record.id: record for record in self._plugins.values()}
        for name in await self._disk.run(_list_entries, self._installed):
            record = known.get(name)
            if record is None:
                await self._disk.run(roots.remove, self._paths_of(name))
            elif not record.enabled:
                await self._disk.run(roots.unmount_all, self._paths_of(name))
        await self._remove_unused_artifacts()

    async def accept_record_loss(self) -> None:
        """See `Records.accept_record_loss`."""
        await self._records.accept_record_loss()

    async def close(self) -> None:
        """Let go; plugins run on."""
        for instance in self._instances.values():
            await instance.leave()
        await self._owner.close()
        await self._runner.close()
        await self._artifacts.close()
        await self._records.close()
        await asyncio.to_thread(self._disk.close)

    # --- reading ----------------------------------------------------------------------------------------------------

    def list(self, filters: Mapping[str, Sequence[str]]) -> Sequence[PluginShown]:
        """The plugins selected by the filters, by name. Raises InvalidArgument."""
        wanted = make_matcher(filters)
        every = [(self._plugins[name], self._configs[name]) for name in sorted(self._plugins)]
        return [to_api_plugin(record, config) for record, config in every if wanted(record, config)]

    def inspect(self, name: str) -> PluginShown:
        """By name, name:tag, id or a unique prefix of the id. Raises NotFound."""
        record = self._get_plugin(name)
        return to_api_plugin(record, self._configs[record.full_name])

    def list_first(self) -> Sequence[FirstPlugin]:
        """All plugins, in the shape of 1.24."""
        return [to_v1_24_plugin(self._plugins[name], self._configs[name]) for name in sorted(self._plugins)]

    def inspect_first(self, name: str) -> FirstPlugin:
        """In the shape of 1.24. Raises NotFound."""
        record = self._get_plugin(name)
        return to_v1_24_plugin(record, self._configs[record.full_name])

    def _get_plugin(self, text: str) -> PluginRecord:
        plugin = self._find_by_name(text)
        if plugin is None and len(text) >= ID_CHARACTERS_MIN:
            by_id = {record.id: record for record in self._plugins.values()}
            matches = with_prefix(text, by_id)
            plugin = by_id[matches[0]] if len(matches) == 1 else None
        if plugin is None:
            raise NotFound(f'plugin "{text}" not found')
        return plugin

    def _find_by_name(self, text: str) -> PluginRecord | None:
        try:
            return self._plugins.get(_full_name(references.parse(text)))
        except InvalidArgument:
            return None

    # --- installing -------------------------------------------------------------------------------------------------

    def name_of(self, remote: str, name: str) -> str:
        """The full name of a pulled plugin: `name`, or its name in the registry. Raises Internal for an impossible
        name, InvalidArgument for a digest."""
        source = _parse_reference(remote)
        if name and _parse_reference(name).digest:
            raise InvalidArgument("a plugin can't have a digest for its name")
        return _full_name(_parse_reference(name) if name else source)

    async def fetch_privileges(self, remote: str, auth: AuthConfig | None) -> Sequence[PluginPrivilege]:
        """The permissions that a plugin of a registry would ask for. Raises as `pull`."""
        return required_privileges(await self._artifacts.remote_config(_parse_reference(remote).tagged(), auth))

    async def pull_first(self, name: str, auth: AuthConfig | None) -> Sequence[PluginPrivilege]:
        """Install a plugin in the way of 1.24: the request grants all of the plugin's requested privileges, and the
        response lists them.

        Raises: Internal for an impossible name and for an existing plugin (v1.24 has 500 for both), else as
        `Puller.pull`. Nothing is left then.
        """
        reference = _parse_reference(name)
        try:
            record = await self._pull(reference, reference, None, auth, ignore_progress)
        except Conflict as error:
            raise Internal(error.message) from None
        return required_privileges(self._configs[record.full_name])

    async def pull(
        self, remote: str, name: str, granted: Sequence[PluginPrivilege], auth: AuthConfig | None, report: Report
    ) -> None:
        """Install a plugin from its registry as `name`, disabled.

        Raises: Internal for an impossible name, Conflict for an existing plugin, InvalidArgument if the plugin's
        requested privileges differ from `granted`, else as `Puller.pull`. Nothing is left then.
        """
        await self._pull(_parse_reference(remote), _parse_reference(name), granted, auth, report)

    async def _pull(
        self,
        source: Reference,
        local: Reference,
        granted: Sequence[PluginPrivilege] | None,
        auth: AuthConfig | None,
        report: Report,
    ) -> PluginRecord:
        async with self._locks.of(_full_name(local)):
            if _full_name(local) in self._plugins:
                raise Conflict(f"plugin {_full_name(local)} already exists")
            try:
                with self._artifacts.arrival():
                    artifact = await self._artifacts.pull(source, granted, auth, report)
                    record = await self._run_to_completion(self._install(local, artifact, str(source.tagged())))
            finally:
                await self._remove_unused_artifacts()
        self._events.publish("plugin", "pull", record.full_name, {"name": record.full_name})
        return record

    async def upgrade(
        self, name: str, remote: str, granted: Sequence[PluginPrivilege], auth: AuthConfig | None, report: Report
    ) -> None:
        """Replace a disabled plugin by the plugin `remote`. Settings and the content of PropagatedMount stay. Raises
        NotFound, Conflict for an enabled plugin, else as `pull`; the old plugin stays then."""
        async with self._locks.of(self._get_plugin(name).full_name):
            record = self._get_plugin(name)
            if record.enabled:
                raise Conflict(f"plugin must be disabled before upgrading: plugin {record.full_name} is enabled")
            source = _parse_reference(remote).tagged()
            try:
                with self._artifacts.arrival():
                    artifact = await self._artifacts.pull(source, granted, auth, report)
                    await self._run_to_completion(self._replace_artifact(record, artifact, str(source)))
            finally:
                await self._remove_unused_artifacts()
        self._events.publish("plugin", "pull", record.full_name, {"name": record.full_name})

    async def _replace_artifact(self, record: PluginRecord, artifact: str, reference: str) -> None:
        config = await self._artifacts.read_config(artifact)
        await self._save(replace(record, artifact=artifact, reference=reference, upgraded=True))
        self._configs[record.full_name] = config

    async def create(self, name: str, body: AsyncIterator[bytes]) -> None:
        """Make a disabled plugin from an archive with `config.json` and `rootfs/`. Raises Conflict for an existing
        plugin, InvalidArgument."""
        reference = _parse_reference(name)
        if reference.digest:
            raise InvalidArgument("a plugin can't be created with a digest for its name")
        async with self._locks.of(_full_name(reference)):
            if _full_name(reference) in self._plugins:
                raise Conflict(f"plugin {_full_name(reference)} already exists")
            try:
                with self._artifacts.arrival():
                    artifact = await self._artifacts.create_from_archive(body)
                    record = await self._run_to_completion(self._install(reference, artifact))
            finally:
                await self._remove_unused_artifacts()
        self._publish_event("create", record)

    async def _install(self, reference: Reference, artifact: str, source: str = "") -> PluginRecord:
        config = await self._artifacts.read_config(artifact)
        tag = reference.tag or references.DEFAULT_TAG
        record = PluginRecord(id=hex_id(), name=reference.familiar_name, tag=tag, artifact=artifact, reference=source)
        await self._records.write(Put(TABLE, record.id, record))
        self._plugins[record.full_name], self._configs[record.full_name] = record, config
        return record

    async def _run_to_completion[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Finish the work even if the client leaves: the record and our view of the plugin stay the same."""
        task = self._owner.spawn(work, name="install")
        try:
            return await asyncio.shield(task)
        except asyncio.CancelledError:
            await asyncio.wait([task])
            raise

    async def _remove_unused_artifacts(self) -> None:
        await self._artifacts.collect({record.artifact for record in self._plugins.values()})

    async def push(self, name: str, auth: AuthConfig | None, report: Report) -> None:
        """Bring a plugin to its registry. Raises NotFound, and as `Pusher.push`."""
        record = self._get_plugin(name)
        with self._artifacts.arrival():
            await self._artifacts.push(references.parse(record.full_name), record.artifact, auth, report)
        await self._remove_unused_artifacts()
        self._publish_event("push", record)

    async def drive[T](self, work: Callable[[Report], Awaitable[T]], send: Callable[[Message], Awaitable[None]]) -> T:
        """See `progress.run_with_progress`."""
        return await run_with_progress(work, send)

    async def set(self, name: str, assignments: Sequence[str]) -> None:
        """Change the settings of a disabled plugin. Raises NotFound, Conflict (an enabled plugin), InvalidArgument."""
        async with self._locks.of(self._get_plugin(name).full_name):
            record = self._get_plugin(name)
            if record.enabled:
                raise Conflict(f"cannot set on an active plugin, disable plugin {record.full_name} before setting")
            overrides = settings.apply_settings(self._configs[record.full_name], record.overrides, assignments)
            await self._save(replace(record, overrides=overrides))

    # --- enabling ---------------------------------------------------------------------------------------------------

    async def enable(self, name: str, timeout_s: int = 0) -> None:
        """Start the plugin, which runs until it is disabled. `timeout_s`: time to begin listening, if not the usual
        time. Raises NotFound, NotSupported (an interface, a network), Internal for an enabled plugin and for a failed
        start (v1.24 has 500 for both); nothing runs then."""
        async with self._locks.of(self._get_plugin(name).full_name):
            record = self._get_plugin(name)
            if record.enabled:
                raise Internal(f"plugin already enabled: plugin {record.full_name} is enabled")
            check_supported(record.full_name, self._configs[record.full_name])
            instance = await self._make_instance(record)
            if record.upgraded:
                await self._disk.run(roots.forget_writes, self._paths_of(record.id))
            try:
                await instance.start(timeout_s or LISTEN_S)
            except (ShoalError, OSError) as error:
                raise Internal(f"failed to start plugin {record.full_name}: {error}") from error
            try:
                await self._save(replace(record, enabled=True, upgraded=False))
            except BaseException:
                await asyncio.shield(instance.stop())
                raise
            self._instances[record.full_name] = instance
        self._publish_event("enable", record)

    async def disable(self, name: str, *, force: bool = False) -> None:
        """Stop the plugin. Raises NotFound, Internal for a disabled plugin (v1.24 has 500), Conflict while volumes or
        containers use the plugin, unless `force`."""
        async with self._locks.of(self._get_plugin(name).full_name):
            record = self._get_plugin(name)
            if not record.enabled:
                raise Internal(f"plugin is already disabled: plugin {record.full_name} found but disabled")
            self._check_unused(record, force=force)
            await self._disable(record)
        self._publish_event("disable", record)

    async def _disable(self, record: PluginRecord) -> None:
        await self._save(replace(record, enabled=False))
        instance = self._instances.pop(record.full_name, None)
        if instance is not None:  # a damaged plugin has no instance
            await instance.stop()

    async def remove(self, name: str, *, force: bool = False) -> None:
        """Remove all of the plugin. Raises NotFound, Internal for an enabled plugin (v1.24 has 500), Conflict while
        volumes or containers use the plugin; `force` ignores both."""
        async with self._locks.of(self._get_plugin(name).full_name):
            record = self._get_plugin(name)
            if record.enabled and not force:
                raise Internal(f"plugin {record.full_name} is enabled: disable it first")
            self._check_unused(record, force=force)
            if record.enabled:
                await self._disable(record)
            await self._records.write(Delete(TABLE, record.id))
            del self._plugins[record.full_name], self._configs[record.full_name]
            await self._disk.run(roots.remove, self._paths_of(record.id))
            await self._remove_unused_artifacts()
        self._publish_event("remove", record)

    def _check_unused(self, record: PluginRecord, *, force: bool) -> None:
        for what, users in (("volumes", self.volumes_of), ("containers", self.logged_by)):
            if not force and (names_of_users := sorted(users(record.full_name))):
                raise Conflict(f"plugin {record.full_name} is in use by {what} - [{', '.join(names_of_users)}]")

    async def _make_instance(self, record: PluginRecord) -> Instance:
        layers = await self._artifacts.layers(record.artifact)
        return Instance(
            record,
            self._configs[record.full_name],
            self._paths_of(record.id),
            layers,
            self._runner,
            self._disk,
            self._owner,
            self._clock,
        )

    async def _save(self, record: PluginRecord) -> None:
        await self._records.write(Put(TABLE, record.id, record), deferrable=True)
        self._plugins[record.full_name] = record

    def _paths_of(self, plugin_id: str) -> PluginPaths:
        return PluginPaths(self._installed / plugin_id, self._sockets / plugin_id[:SHORT])

    def _publish_event(self, action: str, record: PluginRecord) -> None:
        self._events.publish("plugin", action, record.id, {"name": record.full_name})

    # --- for users of plugins (pluginclient.finder.Managed) -----------------------------------------------------------

    def names_of_kind(self, kind: Kind) -> Sequence[str]:
        """The full names of enabled plugins."""
        return sorted(name for name in self._instances if kind.interface in self._configs[name].interface.types)

    def driver_name(self, text: str) -> str:
        """The full name of the plugin `text`; `text` itself for an unknown plugin."""
        record = self._find_by_name(text)
        return record.full_name if record is not None else text

    def find(self, text: str, kind: Kind) -> Plugin | None:
        """The plugin of this name; None for a plugin not installed here. Raises NotFound for a disabled plugin, and for
        a plugin of another kind."""
        record = self._find_by_name(text)
        if record is None:
            return None
        instance, config = self._instances.get(record.full_name), self._configs[record.full_name]
        if instance is None:
            raise NotFound(f"error looking up {kind.words} {text}: plugin {record.full_name} is disabled")
        if kind.interface not in config.interface.types:
            raise NotFound(f'error looking up {kind.words} {text}: plugin "{text}" does not implement {kind.subsystem}')
        paths = self._paths_of(record.id)
        return Plugin(
            record.full_name,
            Address(socket=instance.socket),
            kind=kind,
            directory=paths.directory,
            on_host=lambda path: paths.on_host(path, config.propagated_mount),
            handshake=False,
        )

    async def ready(self, text: str) -> None:
        """Wait a while for a restarting plugin."""
        instance = self._instances.get(self.driver_name(text))
        if instance is not None and not instance.failed:
            try:
                async with asyncio.timeout(READY_S):
                    await instance.ready.wait()
            except TimeoutError:
                pass  # callers of the plugin get an error of their own


def _parse_reference(name: str) -> Reference:
    """Raises Internal: the API document has no other status here."""
    if not name:
        raise Internal("error parsing reference: repository name must have at least one component")
    try:
        return references.parse(name)
    except InvalidArgument as error:
        raise Internal(f'error parsing reference: "{name}" is not a valid repository/tag: {error.message}') from None


def _full_name(reference: Reference) -> str:
    return f"{reference.familiar_name}:{reference.tag or references.DEFAULT_TAG}"


def _list_entries(directory: Path) -> Sequence[str]:
    try:
        return sorted(os.listdir(directory))
    except FileNotFoundError:
        return []
