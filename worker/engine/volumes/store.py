"""Named volumes: records, users, and storage: directories under <data-root>/volumes for the local driver, or a plugin.

Invariants: the storage exists before the volume's creation is answered. A volume with holders is never removed. The
mount from a volume's options exists exactly while the volume is in use. A hanging plugin holds up only its own volumes:
every volume has its own lock.
"""

import asyncio
import contextlib
import logging
import re
import socket
from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from pathlib import Path

from msgspec import UNSET
from msgspec.structs import replace

from api.errors import Conflict, Internal, InvalidArgument, NotFound, ShoalError, Unavailable
from api.rules.volumes.volumenames import old_copy_name
from api.rules.volumes.volumeowner import parse_owner
from api.types.labels import OWNER_LABEL
from api.types.volume import Volume, VolumeCreate, VolumeList, VolumePruneReport, VolumeUsage
from api.types.volumeidentity import OLD_COPY_LABEL, Claim, EmptyStart, VolumeIdentity, describe_mismatch
from base import faultpoint
from base.clock import NS, Clock, SystemClock, rfc3339nano
from base.ids import hex_id
from base.locks import KeyedLocks
from base.offload import Pool
from worker.engine.database.records import Delete, Put, Records
from worker.engine.files import pathcalls
from worker.engine.files.sizes import tree_bytes
from worker.engine.files.tree import remove_tree
from worker.engine.interfaces import FILLING, Events, VolumeView
from worker.engine.pluginclient.finder import Finder
from worker.engine.pluginclient.protocol import Refused
from worker.engine.volumes.filters import make_matcher
from worker.engine.volumes.local import LocalDirectories
from worker.engine.volumes.model import TABLE, VolumeRecord
from worker.engine.volumes.options import LOCAL, MountPlan, check_name, check_options, mount_plan
from worker.engine.volumes.plugins import VolumeDriver
from worker.engine.volumes.pruning import VolumePruning, is_plain_directory
from worker.engine.volumes.removals import Removals
from worker.engine.volumes.views import add_known, plugin_volume_view

log = logging.getLogger(__name__)

ANONYMOUS_NAME = re.compile("[0-9a-f]{64}")


class VolumeStore:
    """Satisfies `interfaces.Volumes`, and is the backend of the /volumes endpoints."""

    def __init__(
        self,
        records: Records,
        data_root: Path,
        events: Events,
        clock: Clock | None = None,
        plugins: Finder | None = None,
        owner: tuple[int, int] = (0, 0),
        to_host_ids: Callable[[int, int], tuple[int, int]] = lambda uid, gid: (uid, gid),
    ) -> None:
        """`owner`: of new volumes. `to_host_ids`: for the owner that a label names instead."""
        self._to_host_ids = to_host_ids
        self._records = records
        self.root, self.owner = data_root / "volumes", owner
        self._local = LocalDirectories(self.root, owner)
        self.data = self._local.data
        self.check_mount: Callable[[VolumeRecord], None] = lambda record: None
        """Raises Conflict for a volume that no container may start on now."""
        self.on_change: Callable[[], None] = lambda: None
        """Called after a volume was created or removed."""
        self.removals = Removals(records)
        self._mount_counts: Counter[str] = Counter()
        self._events = events
        self._clock = clock or SystemClock()
        self._pool = Pool("volumes", 2)
        """For the data root's own directories. Calls on a volume's content go through `pathcalls`."""
        self._measuring = asyncio.Semaphore(2)
        self._pruning = False
        self._volumes: dict[str, VolumeRecord] = {}
        self._mounted: dict[str, set[str]] = {}
        self._plugins = plugins or Finder()
        self._active: set[str] = set()
        """Plugins on sockets with a response as volume drivers since this daemon started."""
        self._locks = KeyedLocks()
        """By volume name: a single change of a volume at a time."""

    async def start_up(self) -> None:
        """Read the records; finish interrupted removals. A directory with data and without a record becomes a volume,
        as with dockerd. An empty directory is the leftover of a creation, and is removed."""
        self._volumes = await self._records.all(TABLE, VolumeRecord)
        await self.removals.start_up()
        self._mounted = {name: set(record.mounted) for name, record in self._volumes.items() if record.mounted}
        for name in await self._pool.run(self._local.sweep, set(self._volumes), whole=self._records.whole):
            await self._adopt_directory(name)

    async def _adopt_directory(self, name: str) -> None:
        try:
            check_name(name)
        except InvalidArgument:
            log.warning("ignoring a directory that is not a volume name=%r", name)
            return
        log.warning("volume found by its directory volume=%s", name)
        changed_ns = await self._pool.run(self._local.changed_ns, name)
        await self._save(
            VolumeRecord(name=name, created_ns=changed_ns, anonymous=ANONYMOUS_NAME.fullmatch(name) is not None)
        )

    async def close(self) -> None:
        """Leaves mounts as they are: containers run on."""
        await asyncio.to_thread(self._pool.close)

    # --- for containers ---------------------------------------------------------------------------------------

    async def ensure(self, name: str, driver: str, options: Mapping[str, str], labels: Mapping[str, str]) -> VolumeView:
        """See `interfaces.Volumes.ensure`. Raises Conflict for an existing volume with another driver."""
        anonymous = not name
        name = name or hex_id()
        driver = LOCAL if driver == "default" else driver
        if driver not in ("", LOCAL):
            driver = self._plugins.driver_name(driver)
        async with self._locks.of(name):
            known = self._volumes.get(name)
            if known is not None:
                if driver and driver != known.driver:
                    raise Conflict(
                        f'create {name}: conflict: volume name must be unique: volume "{name}" exists with '
                        f'driver "{known.driver}"'
                    )
                return self._to_view(known, created=False)
            record = VolumeRecord(
                name=name,
                driver=driver or LOCAL,
                options=dict(options),
                labels=dict(labels),
                created_ns=self._clock.now_ns(),
                anonymous=anonymous,
            )
            if record.local:
                check_name(name)
                check_options(name, options)
                return self._to_view(await self._create_local(record), created=True)
            return await self._create_by_plugin(record)

    async def _create_local(self, record: VolumeRecord) -> VolumeRecord:
        name = record.name
        owner = parse_owner(record.labels.get(OWNER_LABEL, ""))
        await self._pool.run(self._local.make, name, None if owner is None else self._to_host_ids(*owner))
        try:
            await self._records.write(Put(TABLE, name, record))
        except BaseException:
            await self._pool.clean_up(self._local.unmake, name)
            raise
        self._volumes[name] = record
        self.on_change()
        self._events.publish("volume", "create", name, {"driver": record.driver})
        return record

    async def _create_by_plugin(self, record: VolumeRecord) -> VolumeView:
        """Take an existing volume of the plugin as it is. After a crash between the plugin's creation and our record,
        the volume exists, too."""
        name, driver = record.name, record.driver
        try:
            plugin = await self._get_driver(driver, patient=True)
            known = await plugin.get(name)
            if known is None:
                await plugin.create(name, record.options)
            record = replace(
                record,
                scope=await plugin.scope(),
                mountpoint=(known.mountpoint if known else None) or await plugin.path(name),
            )
        except ShoalError as error:
            raise error.reword(f"create {name}: {error.message}") from None
        await self._save(record)
        self._events.publish("volume", "create", name, {"driver": driver})
        return self._to_view(record, created=known is None)

    async def _get_driver(self, name: str, *, patient: bool = False) -> VolumeDriver:
        """`patient`: wait for the plugin to appear."""
        plugin = VolumeDriver(
            await (self._plugins.wait_for_driver(name) if patient else self._plugins.get_driver(name))
        )
        if name not in self._plugins.managed_names():
            self._active.add(name)
        return plugin

    def _to_view(self, record: VolumeRecord, *, created: bool) -> VolumeView:
        return VolumeView(record.name, record.driver, self._mountpoint_of(record), created)

    def _mountpoint_of(self, record: VolumeRecord) -> Path | None:
        if record.local:
            return self._local.data(record.name)
        return Path(record.mountpoint) if record.mountpoint else None

    async def mount(self, name: str, holder: str, how: Mapping[str, str] | None = None) -> Path:
        """See `interfaces.Volumes.mount`. Raises InvalidArgument for a failing mount from options (with its errno);
        Internal with the plugin's words."""
        async with self._locks.of(name):
            record = self._get_record(name)
            users = self._mounted.get(name, set())
            if holder not in users:
                self.check_mount(record)
                self._mount_counts[name] += 1
                record = await self._start_use(record, holder, {*users, holder})
                self._mounted.setdefault(name, set()).add(holder)
                self._emit_event("mount", record, holder, how or {})
            path = self._mountpoint_of(record)
            if path is None:
                raise Internal(f"volume {name}: plugin {record.driver} does not say where it is mounted")
            return path

    def _emit_event(self, action: str, record: VolumeRecord, holder: str, how: Mapping[str, str]) -> None:
        """Publish a volume event. The mount that copies an image's files into a new volume has none."""
        if FILLING not in holder:
            attributes = {"container": _container_of(holder), "driver": record.driver} | dict(how)
            self._events.publish("volume", action, record.name, attributes)

    async def _start_use(self, record: VolumeRecord, holder: str, users: set[str]) -> VolumeRecord:
        mounted = tuple(sorted(users))
        if not record.local:
            return await self._start_use_by_plugin(record, holder, mounted)
        plan = mount_plan(record.options)
        if plan is None:
            return record
        await self._mount_local(record.name, plan)
        return await self._save(replace(record, mounted=mounted))

    async def _mount_local(self, name: str, plan: MountPlan) -> None:
        """A mount that succeeds after its deadline stays until the volume is unmounted or removed."""
        await pathcalls.run(self._mount_label(name), partial(self._local.mount, name, plan))

    async def _unmount_local(self, name: str) -> None:
        await pathcalls.run(self._local.data(name), partial(self._local.unmount, name), cleanup=True)

    def _mount_label(self, name: str) -> str:
        """Names a mount that is in progress in messages: the device is what fails to respond."""
        return f"{self._volumes[name].options.get('device', '')} (volume {name})"

    async def _start_use_by_plugin(self, record: VolumeRecord, holder: str, mounted: tuple[str, ...]) -> VolumeRecord:
        """Write the user down before the call to the plugin. After a crash, the next daemon unmounts volumes of
        containers that never ran."""
        plugin = await self._get_driver(record.driver, patient=True)
        begun = await self._save(replace(record, mounted=mounted))
        try:
            path = await plugin.mount(record.name, holder)
            try:
                await pathcalls.run(path, partial(_check_within, path, plugin))
                return (
                    begun if begun.mountpoint == str(path) else await self._save(replace(begun, mountpoint=str(path)))
                )
            except BaseException:
                await plugin.unmount(record.name, holder)
                raise
        except BaseException:
            await self._save(record)
            raise

    async def unmount(self, name: str, holder: str) -> None:
        """See `interfaces.Volumes.unmount`. Idempotent; the last user takes the mount from options away. A silent
        plugin does not keep the container from ending: the failure is logged, and the volume is free."""
        async with self._locks.of(name):
            record = self._volumes.get(name)
            if record is None:
                return
            users = self._mounted.get(name, set())
            was_user = holder in users
            users.discard(holder)
            if not users:
                self._mounted.pop(name, None)
            if not record.local:
                if was_user:
                    await self._unmount_by_plugin(record, holder)
                    await self._save(replace(record, mounted=tuple(sorted(users))))
            elif mount_plan(record.options) is not None:
                if not users:
                    await self._unmount_local(name)
                await self._save(replace(record, mounted=tuple(sorted(users))))
        if was_user:
            self._emit_event("unmount", record, holder, {})

    async def _unmount_by_plugin(self, record: VolumeRecord, holder: str) -> None:
        try:
            await (await self._get_driver(record.driver)).unmount(record.name, holder)
        except ShoalError as error:
            log.warning("plugin did not unmount volume=%s driver=%s error=%s", record.name, record.driver, error)

    async def hold(self, name: str, holder: str) -> None:
        """See `interfaces.Volumes.hold`. Idempotent."""
        async with self._locks.of(name):
            record = self._get_record(name)
            if holder not in record.holders:
                await self._save(replace(record, holders=(*record.holders, holder)))

    async def release(self, name: str, holder: str) -> None:
        """The opposite of `hold`; nothing happens for an unknown volume or holder."""
        async with self._locks.of(name):
            record = self._volumes.get(name)
            if record is not None and holder in record.holders:
                holders = tuple(other for other in record.holders if other != holder)
                await self._save(replace(record, holders=holders))

    async def reconcile(self, holders: Collection[str], users: Collection[str]) -> None:
        """See `interfaces.Volumes.reconcile`."""
        if not self._records.whole:
            return
        for record in list(self._volumes.values()):
            for user in record.mounted:
                if user not in users:
                    await self.unmount(record.name, user)
            stale = [holder for holder in record.holders if holder not in holders]
            for holder in stale:
                log.info("released an unused volume reference volume=%s holder=%s", record.name, holder[:12])
                await self.release(record.name, holder)
            if stale and record.anonymous and record.claim is None and not self._volumes[record.name].holders:
                await self.remove(record.name)

    # --- for copies (`worker.volumes`) --------------------------------------------------------------------------

    def find(self, name: str) -> VolumeRecord | None:
        return self._volumes.get(name)

    def all(self) -> Sequence[VolumeRecord]:
        return [*self._volumes.values()]

    def identity(self, name: str) -> VolumeIdentity | None:
        """None also for a volume whose directory is gone, or whose data is not in the data root."""
        record = self._volumes.get(name)
        return (
            record.identity if record is not None and is_plain_directory(record) and self.data(name).is_dir() else None
        )

    def require_identities(self, expected: Mapping[str, VolumeIdentity]) -> None:
        """See `interfaces.Volumes.require_identities`."""
        for name, identity in expected.items():
            if wrong := describe_mismatch(identity, self.identity(name), self.removals.of(name)):
                raise Conflict(f"volume {name} {wrong} on node {socket.gethostname()}")

    async def set_aside_replaced(self, name: str, service: str, start: EmptyStart) -> None:
        """See `interfaces.Volumes.set_aside_replaced`."""
        record = self._volumes.get(name)
        if record is None or record.claim is None:
            return
        # Whatever its epoch: that grows when the other member adopts the volume again, just after its host has joined.
        if record.claim.set_id in start.other_sets:
            raise Conflict(
                f"volume {name} on node {socket.gethostname()} has the data of another member, so this one needs "
                "another node"
            )
        if not start.replaces(record.claim) or not start.is_of_group(record.claim, service):
            return
        self.check_mount(record)  # the leader may have ordered a rename too
        old = VolumeRecord(
            # Such an order can also arrive later, and must then not find a volume with the name that it gives.
            name=old_copy_name(name, start.since, kind="old-member"),
            labels={OLD_COPY_LABEL: name},
            created_ns=record.created_ns,
            generation=start.since,
        )
        await self.rename(name, old)
        log.warning("volume of an earlier member set aside volume=%s new=%s", name, old.name)

    async def set_claim(self, record: VolumeRecord, claim: Claim | None) -> None:
        """Nothing happens if another volume has taken the name."""
        async with self._locks.of(record.name):
            if (known := self._volumes.get(record.name)) is not None and known.identity == record.identity:
                await self._save(replace(known, claim=claim))

    async def set_services(self, name: str, services: tuple[str, ...]) -> None:
        async with self._locks.of(name):
            if (known := self._volumes.get(name)) is not None:
                await self._save(replace(known, services=services))

    def mount_count(self, names: Collection[str]) -> int:
        """Grows whenever a container, or `docker cp`, mounts one of the volumes."""
        return sum(self._mount_counts[name] for name in names)

    async def install(self, record: VolumeRecord, directory: Path) -> None:
        """Create a volume with the content of a directory below `root`. After a crash, the same call completes it.

        Raises Conflict if a volume of another generation has the name.
        """
        async with self._locks.of(record.name):
            known = self._volumes.get(record.name)
            if known is not None and known.generation != record.generation:
                raise Conflict(f"volume {record.name} exists already")
            if known is None:
                check_name(record.name)
                await self._create_local(record)
                faultpoint.reach("copy.created")
            await self._pool.run(self._local.replace_data, record.name, directory)
            faultpoint.reach("copy.installed")

    async def rename(self, name: str, record: VolumeRecord) -> None:
        """As `install`, with the content of a volume. Stopped containers lose the volume, and can no longer start."""
        async with self._locks.of(name):
            if self._mounted.get(name):
                raise Conflict(f"volume {name} is in use")
            await self.install(record, self.data(name))
            await self._remove_record(name)
            await self._pool.run(self._local.unmake, name)
        self._events.publish("volume", "destroy", name, {"driver": LOCAL})

    async def _save(self, record: VolumeRecord) -> VolumeRecord:
        await self._records.write(Put(TABLE, record.name, record), deferrable=True)
        self._volumes[record.name] = record
        return record

    # --- for the API ------------------------------------------------------------------------------------------

    async def create(self, body: VolumeCreate) -> Volume:
        """`POST /volumes/create`. An existing volume of the same name and driver is answered unchanged."""
        view = await self.ensure(body.name or "", body.driver or "", body.driver_opts or {}, body.labels or {})
        return await self.inspect(view.name)

    def drivers(self) -> list[str]:
        """`local`, enabled managed plugins, and plugins on sockets with a response so far (`GET /info`)."""
        return [LOCAL, *sorted({*self._active, *self._plugins.managed_names()})]

    def available_drivers(self) -> list[str]:
        """`local` and all present plugins, asked already or not: tasks may count on these."""
        return [LOCAL, *self._plugins.names()]

    def volumes_of_driver(self, driver: str) -> list[str]:
        """The volumes of a driver."""
        return [record.name for record in self._volumes.values() if record.driver == driver]

    async def inspect(self, name: str) -> Volume:
        """A volume, with the facts from its plugin. Raises NotFound."""
        record = self._volumes.get(name)
        if record is None:
            return await self._inspect_foreign(name)
        shown = self._to_api_volume(record)
        if not record.local:
            try:
                known = await (await self._get_driver(record.driver)).get(name)
            except ShoalError as error:
                # Docker's way, too: the volume is still ours to show and to remove.
                log.warning(
                    "failed to get the status from the plugin volume=%s driver=%s error=%s", name, record.driver, error
                )
            else:
                add_known(shown, known)
        return shown

    async def _inspect_foreign(self, name: str) -> Volume:
        """A volume known only to a plugin."""
        for driver in await self._pool.run(self._plugins.names):
            with contextlib.suppress(ShoalError):
                plugin = await self._get_driver(driver)
                known = await plugin.get(name)
                if known is not None:
                    return plugin_volume_view(driver, known)
        raise NotFound(f"get {name}: no such volume")

    def _to_api_volume(self, record: VolumeRecord) -> Volume:
        return Volume(
            name=record.name,
            driver=record.driver,
            mountpoint=str(self._mountpoint_of(record) or ""),
            labels=record.all_labels or None,
            options=record.options or None,
            scope=record.scope,
            created_at=rfc3339nano(record.created_ns // NS * NS),  # whole seconds, as with dockerd
            status={"Services": list(record.services)} if record.services and not record.holders else UNSET,
        )

    async def list(self, filters: Mapping[str, Sequence[str]]) -> VolumeList:
        """The volumes selected by all filters (values of a filter are alternatives), by name: ours, and volumes known
        only to plugins. A silent plugin causes a warning."""
        wanted = make_matcher(filters)
        by_name = {name: self._to_api_volume(record) for name, record in self._volumes.items() if wanted(record)}
        warnings: list[str] = []
        for driver in await self._pool.run(self._plugins.names):
            try:
                plugin = VolumeDriver(self._plugins.find(driver))
                if not await plugin.activate():
                    continue
                known = await plugin.list()
            except ShoalError as error:
                warnings.append(error.message)
                continue
            for plugin_volume in known:
                if plugin_volume.name not in self._volumes and wanted(
                    VolumeRecord(name=plugin_volume.name, driver=driver)
                ):
                    by_name[plugin_volume.name] = plugin_volume_view(driver, plugin_volume)
        return VolumeList(volumes=[by_name[name] for name in sorted(by_name)], warnings=warnings)

    async def remove(self, name: str, *, force: bool = False, keep_claimed: bool = False) -> None:
        """Directory and record go. Raises NotFound (but with `force`), Conflict (in use: the ids). `keep_claimed`: for
        removals that no user has asked for by the volume's name."""
        async with self._locks.of(name):
            if force and name not in self._volumes:
                return
            record = self._get_record(name)
            users = sorted(set(map(_container_of, (*record.holders, *self._mounted.get(name, ())))))
            if users:
                raise Conflict(f"remove {name}: volume is in use - [{', '.join(users)}]")
            if keep_claimed and record.has_service_data:
                raise Conflict(f"remove {name}: volume has the data of a service")
            if record.local:
                await self._remove_local(name)
            else:
                await self._remove_by_plugin(record, force=force)
                await self._remove_record(name)
        self._events.publish("volume", "destroy", name, {"driver": record.driver})

    async def _remove_local(self, name: str) -> None:
        """First the data, then the record: a crash in between leaves both, and a later crash leaves nothing like a
        volume."""
        if pathcalls.is_in_progress(self._mount_label(name)):  # the removal would delete the files of a late mount
            raise Conflict(f"remove {name}: a mount of the volume is still in progress")
        await self._unmount_local(name)
        doomed = await self._pool.run(self._local.set_aside, name)
        faultpoint.reach("volume.aside")
        try:
            await self._remove_record(name, chosen=True)
        except BaseException:
            await self._pool.clean_up(self._local.put_back, name, doomed)
            raise
        await pathcalls.run_long([doomed], partial(remove_tree, doomed))

    async def _remove_record(self, name: str, *, chosen: bool = False) -> None:
        """`chosen`: somebody has asked for the removal of the data."""
        if chosen:
            await self.removals.write(Delete(TABLE, name), self._volumes[name], self._clock.now_ns())
        else:
            await self._records.write(Delete(TABLE, name))
        del self._volumes[name]
        del self._mount_counts[name]
        self.on_change()

    async def _remove_by_plugin(self, record: VolumeRecord, *, force: bool) -> None:
        """`force`: the record may go although the plugin is gone or unwilling."""
        try:
            plugin = await self._get_driver(record.driver)
            try:
                await plugin.remove(record.name)
            except Refused:
                if await plugin.get(record.name) is not None:
                    raise
        except ShoalError as error:
            if not force:
                raise error.reword(f"remove {record.name}: {error.message}") from None
            log.warning("volume forgotten volume=%s driver=%s error=%s", record.name, record.driver, error)

    async def prune(self, filters: Mapping[str, Sequence[str]]) -> VolumePruneReport:
        """Remove unused local volumes: anonymous volumes, and with the filter `all` also named volumes. Raises
        InvalidArgument for an impossible filter, Conflict during another prune."""
        wanted = VolumePruning.parse(filters)
        if self._pruning:
            raise Conflict("a prune operation is already running")
        self._pruning = True
        try:
            return await self._prune(wanted)
        finally:
            self._pruning = False

    async def _prune(self, wanted: VolumePruning) -> VolumePruneReport:
        gone: list[str] = []
        freed = 0
        for record in list(self._volumes.values()):
            if record.holders or not wanted.may_remove(record):
                continue
            size = await self._measure_size(record)
            try:
                await self.remove(record.name, keep_claimed=True)
            except Conflict, NotFound:
                continue  # used or removed meanwhile
            gone.append(record.name)
            freed += max(size, 0)
        self._events.publish("volume", "prune", "", {"reclaimed": str(freed)})
        return VolumePruneReport(volumes_deleted=gone, space_reclaimed=freed)

    async def with_usage(self) -> Sequence[Volume]:
        """The volumes stored by this engine, by name, each with its size and number of users (`GET /system/df`)."""
        records = [self._volumes[name] for name in sorted(self._volumes) if is_plain_directory(self._volumes[name])]
        sizes = await asyncio.gather(*map(self._measure_size, records))
        volumes = [self._to_api_volume(record) for record in records]
        for volume, record, size in zip(volumes, records, sizes, strict=True):
            volume.usage_data = VolumeUsage(ref_count=len(record.holders) or int(record.has_service_data), size=size)
        return volumes

    async def _measure_size(self, record: VolumeRecord) -> int:
        data = self._local.data(record.name)
        async with self._measuring:
            try:
                return await pathcalls.run_long([data], partial(tree_bytes, [data]))
            except Unavailable:
                return -1  # the API's value for an unknown size

    def _get_record(self, name: str) -> VolumeRecord:
        record = self._volumes.get(name)
        if record is None:
            raise NotFound(f"get {name}: no such volume")
        return record


def _check_within(path: Path, plugin: VolumeDriver) -> None:
    """Refuse paths outside of a plugin's own root, also behind symbolic links."""
    if plugin.directory is not None and not path.resolve().is_relative_to(plugin.directory.resolve()):
        raise Internal(f"VolumeDriver.Mount: plugin {plugin.name}: the mountpoint leads out of the plugin's own root")


def _container_of(holder: str) -> str:
    """The container behind a holder: a copy in or out of it has more words after a colon."""
    return holder.partition(":")[0]
