"""Compose files, and the managers' plan for them in a swarm that is described by a few facts."""

from msgspec.structs import replace

from api.types.dataplan import DataRequest, DataService, RefusalCode
from api.types.labelstate import SlotStatus
from api.types.objects import Meta, Node, NodeDescription, NodeState, NodeStatus, Service, Task, TaskState, TaskStatus
from api.types.stacks import Result, StackRevision
from api.types.swarm import NodeSpec
from api.types.volumelocations import DataLocation, location_id
from api.types.volumeviews import SwarmVolume
from cli.swarm.deploy.model import Workstation
from cli.swarm.deploy.plan import dataplan
from cli.swarm.deploy.swarm import Deployed
from cli.swarm.deploy.translate.stack import translate
from manager.data import records
from manager.data.plan.admit import admit
from manager.data.plan.state import Survey
from manager.store.memory import Rows, Tables
from manager.store.tables import TABLE_OF, TABLES
from manager.store.view import View

NODES = {"m1": "manager", "w1": "worker", "w2": "worker"}


def mounting(*sources, on="", replicas=1, **keys):
    mounts = [
        {"type": "bind" if name[0] == "/" else "volume", "source": name, "target": f"/{name}"} for name in sources
    ]
    deploy = {"replicas": replicas, "placement": {"constraints": [on] if on else []}}
    return {"image": "app", "volumes": mounts, "deploy": deploy, **keys}


def at(source, target="/data", **keys):
    service = mounting(source, **keys)
    service["volumes"][0]["target"] = target
    return service


def reading(path, **keys):
    service = mounting(path, **keys)
    service["volumes"][0]["read_only"] = True
    return service


def translated(name, document):
    client = Workstation(
        read=bytes,
        variable={}.get,
        is_project_path=lambda path: path.startswith("/p/"),
        copy_of={}.get,
        is_manager=True,
    )
    return translate(name, document, client)[0]


def stack_of(services, name="s"):
    volumes = {
        "bound": {"driver_opts": {"o": "bind", "type": "none", "device": "/p/dir"}},
        "outside": {"external": True},
        "nfs": {"driver_opts": {"type": "nfs", "o": "addr=10.0.0.1"}},
    }
    return translated(name, {"services": services, "volumes": volumes})


def copy(name, node, *slots, **more):
    return SwarmVolume(name=name, node_id=node, node=node, slots=list(slots), **more)


def specs_of(services):
    stack = stack_of(services) if isinstance(services, dict) else services
    return [service.spec for service in stack.services] if stack else []


def present(services):
    return {spec.name: Deployed("id", 1, spec) for spec in specs_of(services)}


class Swarm:
    def __init__(self):
        self._tables = Tables({name: Rows(table) for name, table in TABLES.items()})
        self.view = View(self._tables)
        for name, role in NODES.items():
            spec, description = NodeSpec(availability="active"), NodeDescription(hostname=name)
            self.put(
                Node(id=name, role=role, spec=spec, description=description, status=NodeStatus(state=NodeState.READY))
            )

    def put(self, item):
        self._tables.index += 1
        self._tables.rows[TABLE_OF[type(item)].name].put(replace(item, meta=Meta(version=self._tables.index)))

    def delete(self, item):
        self._tables.rows[TABLE_OF[type(item)].name].delete(item.id)

    def copy(self):
        swarm = Swarm()
        items = [item for kind in (Service, Task, DataLocation, StackRevision) for item in self.view.all(kind)]
        for item in sorted(items, key=lambda item: item.meta.version):
            swarm.put(item)
        return swarm

    def run(self, spec, homes=(), record=None, **more):
        """With a running replica on each of `homes`."""
        slots = {number: SlotStatus(home=node) for number, node in enumerate(homes, 1)}
        data = replace(record or records.record_of_spec(spec), is_from_file=True, image=records.image_of(spec))
        self.put(Service(id=spec.name, spec=spec, slots=slots, data=data, **more))
        for number, slot in slots.items():
            task = Task(id=f"{spec.name}.{number}", service_id=spec.name, slot=number, node_id=slot.home)
            status = TaskStatus(state=TaskState.RUNNING)
            self.put(replace(task, spec=spec.task_template, desired_state=TaskState.RUNNING, status=status))

    def remove(self, name):
        row = records.record_after_removal(self.view, self.view.service_named(name))
        self._tables.rows["services"].delete(name)
        if row is not None:
            self.put(row)

    def record_deployment(self, specs, stack="s"):
        self.put(StackRevision(id=f"{stack}/1", stack=stack, number=1, result=Result.SUCCEEDED, services=specs))

    def admit(self, stack, *copies, this_node="m1", silent=(), prune=True, **options):
        """Puts the placement into the stack's specs."""
        names = {spec.name for spec in (*specs_of(stack), *stack.unselected)}
        own = [found.spec.name for found in self.view.all(Service) if records.stack_of(found.spec) == stack.name]
        leaving = sorted(set(own) - names)
        request = DataRequest(
            services=[
                DataService(
                    spec=found.spec,
                    project_paths=found.project_paths,
                    home_paths=[],
                    external_volumes=found.external_volumes,
                )
                for found in stack.services
            ],
            unselected=stack.unselected,
            **{"leaving": leaving, "removed": leaving if prune else [], "rollback_to": int(stack.is_rollback)}
            | options,
        )
        admission = admit(self.view, Survey(copies, silent), stack.name, request, this_node)
        # All new data without a backup gets this warning, which has its own test in the simulation.
        admission.plan.warnings = [text for text in admission.plan.warnings if not is_about_backups(text)]
        dataplan.apply_placements(admission.plan, stack)
        return admission

    def deploy(self, services, *copies, homes=("w1",), **options):
        """Stores what a deployment that succeeds leaves behind. Returns the plan."""
        stack = stack_of(services) if isinstance(services, dict) else services
        admission = self.admit(stack, *copies, **options)
        assert not admission.plan.refusals, admission.plan.refusals
        for service in self.view.all(Service):
            if records.stack_of(service.spec) == stack.name and service.id not in present(stack):
                self.remove(service.id)
        for spec in specs_of(stack):
            self.run(spec, homes, admission.records.get(spec.name))
            self.put(records.settle_after_update(self.view, self.view.service_named(spec.name), has_run=True))
        self.record_deployment(specs_of(stack))
        return admission.plan


def swarm_with(before=None, homes=None, locations=None):
    swarm = Swarm()
    for spec in specs_of(before):
        swarm.run(spec, sorted((homes or {}).get(spec.name, ())))
    for location in (locations or {}).values():
        fields = {"name": location.name, "node_id": location.node_id, "shared": location.shared}
        swarm.put(DataLocation(id=location_id("s", location.name), stack="s", **fields))
    return swarm


def plan(stack, *volumes, directories=(), before=None, homes=None, locations=None, **options):
    stack = stack_of(stack) if isinstance(stack, dict) else stack
    return swarm_with(before, homes, locations).admit(stack, *volumes, *directories, **options).plan


def texts(found, *codes):
    """Of a plan's refusals."""
    return [refusal.text for refusal in found.refusals if refusal.code in (codes or RefusalCode)]


def is_about_backups(warning):
    return "has no backup until" in warning or warning.startswith("no backup covers")
