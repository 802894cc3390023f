"""A swarm in which the managers' plan is the product's code. Disks and the placement of tasks are a model.

Where the plan leaves the choice of a node to the scheduler, the model chooses one without the data.
"""

import copy
import functools
import posixpath
from typing import NamedTuple

from msgspec.structs import replace

from api.types.dataplan import DataRequest
from api.types.labelstate import SlotStatus
from api.types.objects import Service, Task, TaskState, TaskStatus
from api.types.volumelocations import DataLocation, location_id
from api.types.volumeviews import SwarmVolume
from manager.data import records
from manager.data.locations import location_of_slot
from manager.data.plan.admit import admit
from manager.data.plan.state import Survey
from manager.data.replicas import shares_one_copy
from manager.labels.definitions import stays_with_data
from tests.unit.data.pairs.grammar import DATA, DATA_NODE, ELSEWHERE, EXTERNAL, OTHER_NODE
from tests.unit.data.stacks import NODES, Swarm, translated


class Spot(NamedTuple):
    """Where the files at one path of a container really are."""

    node: str
    place: str
    subdirectory: str

    def __str__(self):
        return f"{self.node}:{self.place}/{self.subdirectory}"


class Replica(NamedTuple):
    file: object
    service: str
    slot: int
    node: str

    @property
    def program(self):
        """A database stays the same program under another name. That of another stack is another one."""
        return self.file.stack, "web" if self.service == "web" else "database"

    @property
    def full_name(self):
        return f"{self.file.stack}_{self.service}"

    @property
    def data_mount(self):
        """The mount in which the program looks for its rows; None if they would be in the container."""
        path = ELSEWHERE if self.service == "web" else DATA
        mounts = [mount for mount in self.file.mounts_of(self.service) if f"{path}/".startswith(f"{mount.target}/")]
        return max(mounts, key=lambda mount: len(mount.target), default=None)

    @property
    def spot(self):
        mount = self.data_mount
        if mount is None:
            return None
        subdirectory = "." if self.service == "web" else posixpath.relpath(DATA, mount.target)
        subdirectory = posixpath.normpath(posixpath.join(mount.subpath, subdirectory))
        return Spot(self.node, self.file.place_of(mount, self.slot), subdirectory)

    def written_places(self):
        mounts = self.file.mounts_of(self.service)
        return {self.file.place_of(mount, self.slot) for mount in mounts if mount.is_writable}


@functools.cache
def _translated(file):
    return translated(file.stack, file.document())


def stack_for(file):
    """A copy, because a plan changes the specs."""
    stack = copy.copy(_translated(file))
    stack.services = [copy.copy(service) for service in stack.services]
    return stack


class Site:
    def __init__(self):
        self.swarm = Swarm()
        self.has_files = {}
        """By node and place, for each one that exists."""
        self.last_rows = {}
        """By program: the spot with the last row that it has acknowledged."""
        self.copies = []
        """Each is a program, or None for other files than rows, and the spot to which a user has copied its rows."""
        self.replicas = []
        """The running ones."""
        self.files = {}
        """By stack: the one that was deployed last."""
        self.silent = []
        self.time = 0

    def copy(self):
        site = copy.copy(self)
        site.swarm = self.swarm.copy()
        site.has_files = dict(self.has_files)
        site.last_rows = dict(self.last_rows)
        site.files = dict(self.files)
        return site

    # --- what the user and the programs do --------------------------------------------------------------------------

    def create_external_volumes(self, file):
        for mount in file.mounts_of(file.name):
            if mount.source.startswith(EXTERNAL):
                self.has_files.setdefault((file.node or DATA_NODE, file.place_of(mount)), False)

    def write_rows(self):
        for replica in self.replicas:
            for mount in replica.file.mounts_of(replica.service):
                key = replica.node, replica.file.place_of(mount, replica.slot)
                # A volume above the data has at least the mount point.
                is_written = mount == replica.data_mount or DATA.startswith(f"{mount.target}/")
                self.has_files[key] = self.has_files.get(key, False) or (is_written and mount.is_writable)
            if replica.slot == 1 and replica.spot is not None and replica.data_mount.is_writable:
                self.last_rows[replica.program] = replica.spot

    def deploy(self, file, *, is_rollback=False, allowed=(), allow_all=False):
        """Returns the plan, and carries it out unless it has refusals."""
        stack = stack_for(file)
        stack.is_rollback = is_rollback
        options = {"allow_empty": allow_all, "allow_empty_volumes": list(allowed)}
        admission = self.swarm.admit(stack, *self._survey(), this_node=DATA_NODE, silent=self.silent, **options)
        if admission.plan.refusals:
            return admission.plan
        for location in admission.plan.locations:
            fields = {"name": location.name, "node_id": location.node_id, "shared": location.shared}
            self.swarm.put(DataLocation(id=location_id(file.stack, location.name), stack=file.stack, **fields))
        specs = {service.spec.name: service.spec for service in stack.services}
        for service in self.swarm.view.all(Service):
            if records.stack_of(service.spec) == file.stack and service.spec.name not in specs:
                self._stop(service.spec.name)
                self.swarm.remove(service.spec.name)
        for name, spec in specs.items():
            self._update(file, spec, admission.records.get(name))
        self.swarm.record_deployment(list(specs.values()), file.stack)
        self.files[file.stack] = file
        return admission.plan

    def scale(self, file, *, allowed=()):
        """Gives the database the count of this file, as `shoal scale` does."""
        name = f"{file.stack}_{file.name}"
        request = DataRequest(counts={name: file.replicas}, allow_empty_volumes=list(allowed))
        plan = admit(self.swarm.view, Survey(self._survey(), self.silent), file.stack, request, DATA_NODE).plan
        if not plan.refusals:
            spec = self.swarm.view.service_named(name).spec
            mode = replace(spec.mode, replicated=replace(spec.mode.replicated, replicas=file.replicas))
            self._update(file, replace(spec, mode=mode), None)
        return plan

    def scale_services(self, counts):
        """Returns the refusals."""
        stack = records.stack_of(self.swarm.view.service_named(min(counts)).spec)
        survey = Survey(self._survey(), self.silent)
        refusals = admit(self.swarm.view, survey, stack, DataRequest(counts=counts), DATA_NODE).plan.refusals
        for name, count in {} if refusals else counts.items():
            spec = self.swarm.view.service_named(name).spec
            mode = replace(spec.mode, replicated=replace(spec.mode.replicated, replicas=count))
            self._update(self.files[records.stack_of(spec)], replace(spec, mode=mode), None)
        return refusals

    def copy_files(self, node, source, destination):
        """`source` and `destination`: a place, and a directory of it."""
        for replica in self.replicas:
            assert replica.node != node or source[0] not in replica.written_places(), (
                f"{replica} writes during the copy"
            )
        assert self.has_files[node, source[0]]
        self.has_files[node, destination[0]] = True
        self.copies = [*self.copies, (None, Spot(node, *destination))]
        for program, spot in self.last_rows.items():
            below = posixpath.relpath(spot.subdirectory, source[1])
            if spot[:2] == (node, source[0]) and not below.startswith(".."):
                path = posixpath.normpath(posixpath.join(destination[1], below))
                self.copies = [*self.copies, (program, Spot(node, destination[0], path))]

    def use_copies(self):
        """A program that has a copy of its rows no longer needs the original."""
        for replica in self.replicas:
            places = [replica.file.place_of(mount, replica.slot) for mount in replica.file.mounts_of(replica.service)]
            mounted = [spot for program, spot in self.copies if program == replica.program and spot.place in places]
            if mounted and replica.spot != self.last_rows[replica.program]:
                self.last_rows[replica.program] = replica.spot if replica.spot in mounted else mounted[0]

    def add_label(self, name, key, value):
        service = self.swarm.view.service_named(name)
        self.swarm.put(replace(service, spec=replace(service.spec, labels=service.spec.labels | {key: value})))

    def move_service(self, name, node):
        """As `shoal volume move`."""
        service = self.swarm.view.service_named(name)
        assert service.spec.labels["shoal.volumes"] == "move"
        file = self.files[records.stack_of(service.spec)]
        for number, slot in service.slots.items():
            if self._move(Replica(file, name.removeprefix(f"{file.stack}_"), number, slot.home), node):
                self.swarm.put(replace(service, slots=service.slots | {number: replace(slot, home=node)}))
                self._update(file, service.spec, None)

    # --- what the nodes do ------------------------------------------------------------------------------------------

    def _survey(self):
        rows = []
        for (node, place), has_files in self.has_files.items():
            if node in self.silent or (place.startswith("/") and not has_files):
                continue
            users = [replica for replica in self.replicas if replica.node == node and place in replica.written_places()]
            slots = [f"{replica.full_name}.{replica.slot}" for replica in users]
            rows.append(SwarmVolume(name=place, node_id=node, node=node, empty=not has_files, slots=slots))
        for spot in (*self.last_rows.values(), *(spot for _, spot in self.copies)):
            path = spot.subdirectory if spot.node not in self.silent else "."
            while path not in ("", "."):
                rows.append(SwarmVolume(name=f"{spot.place}/{path}", node_id=spot.node, node=spot.node))
                path = posixpath.dirname(path)
        return rows

    def _stop(self, name):
        self.replicas = [replica for replica in self.replicas if replica.full_name != name]
        for task in self.swarm.view.tasks_of_service(name):
            self.swarm.delete(task)

    def _update(self, file, spec, record):
        view = self.swarm.view
        before = view.service_named(spec.name)
        if before is None:
            service = Service(id=spec.name, spec=spec, data=record and replace(record, image=records.image_of(spec)))
        else:
            before = replace(before, data=record or before.data)
            service = records.admit_service(view, before, replace(before, spec=spec), "")
        self._stop(spec.name)
        self.time += 1
        slots = {key: replace(slot, removed_at=slot.removed_at or self.time) for key, slot in service.slots.items()}
        key = spec.name.removeprefix(f"{file.stack}_")
        for number in range(1, spec.mode.replicated.replicas + 1):
            node = self._node_for(file, key, service, number)
            if node:
                slot = slots.get(number, SlotStatus(created_at=self.time))
                slots[number] = replace(slot, home=node, removed_at=0)
                self._start(Replica(file, key, number, node), spec)
        self.swarm.put(replace(service, slots=slots))
        self.swarm.put(records.settle_after_update(view, view.service_named(spec.name), has_run=True))

    def _start(self, replica, spec):
        if replica.node in self.silent:
            return
        self.replicas = [*self.replicas, replica]
        task = Task(id=f"{spec.name}.{replica.slot}", service_id=spec.name, slot=replica.slot, node_id=replica.node)
        status = TaskStatus(state=TaskState.RUNNING)
        self.swarm.put(replace(task, spec=spec.task_template, desired_state=TaskState.RUNNING, status=status))

    def _node_for(self, file, key, service, number):
        """Empty if the replica waits."""
        constraints = service.spec.task_template.placement.constraints
        nodes = [node for node in NODES if all(text.endswith(f"=={node}") for text in constraints)]
        slot = service.slots.get(number)
        home = slot.home if slot is not None and stays_with_data(service.spec.labels) else ""
        location = location_of_slot(self.swarm.view, service.spec.labels, number)
        if home in nodes:
            return home
        if home and file.moves and key != "web":
            return self._move(Replica(file, key, number, home), nodes[0])
        others = [replica.node for replica in self.replicas if replica.full_name == service.spec.name]
        others = others or [slot.home for slot in service.slots.values() if slot.home]
        if others and not home and shares_one_copy(service.spec, records.record_of(service)):
            return others[0] if others[0] in nodes else ""
        if location is not None:
            return location.node_id if location.node_id in nodes else ""
        if home:
            return ""
        preferred = OTHER_NODE if self.has_files and self.last_rows else DATA_NODE
        return preferred if preferred in nodes else nodes[0]

    def _move(self, replica, target):
        if replica.node in self.silent:
            return ""
        for mount in replica.file.mounts_of(replica.service):
            place = replica.file.place_of(mount, replica.slot)
            if not place.startswith("/") and (replica.node, place) in self.has_files:
                self.has_files[target, place] = self.has_files.pop((replica.node, place))
                for program, spot in self.last_rows.items():
                    if (spot.node, spot.place) == (replica.node, place):
                        self.last_rows[program] = spot._replace(node=target)
        return target
