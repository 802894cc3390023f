"""The names of services and tasks on overlay networks. Pure."""

from collections.abc import Iterable

from api.types.dataplane import OverlayService, OverlayTask
from worker.engine.networks.overlay.state import addresses_of, backends_by_vip

_SHORT_ID = 12


class OverlayNames:
    """Addresses by name and names by address, for each network. Names are case-insensitive."""

    def __init__(self) -> None:
        self._forward: dict[tuple[str, str], dict[str, list[str]]] = {}
        """(network id, name) to addresses by the object that has them."""
        self._backward: dict[tuple[str, str], str] = {}
        self._own: dict[tuple[str, str], tuple[set[str], list[str]]] = {}
        """(network id, address) of a task to the names that have other addresses for it, and those addresses."""
        self._stack_of_service: dict[tuple[str, str], str] = {}
        self._stack_of_task: dict[tuple[str, str], str] = {}
        """By network id and address."""

    def add(self, service: OverlayService) -> None:
        if service.stack:
            self._stack_of_service[service.network_id, service.id] = service.stack
            self._stack_of_task |= {(service.network_id, task.address): service.stack for task in service.tasks}
        for name, addresses in _iter_names(service):
            self._forward.setdefault((service.network_id, name), {})[service.id] = addresses
        for address, name in _reverse_entries(service):
            self._backward[service.network_id, address] = name
        for address, entry in _list_own_entries(service).items():
            self._own[service.network_id, address] = entry

    def remove(self, service: OverlayService) -> None:
        if self._stack_of_service.pop((service.network_id, service.id), None):
            for task in service.tasks:
                self._stack_of_task.pop((service.network_id, task.address), None)
        for name, _ in _iter_names(service):
            by_owner = self._forward.get((service.network_id, name), {})
            by_owner.pop(service.id, None)
            if not by_owner:
                self._forward.pop((service.network_id, name), None)
        for address, _ in _reverse_entries(service):
            self._backward.pop((service.network_id, address), None)
        for address in _list_own_entries(service):
            self._own.pop((service.network_id, address), None)

    def stack_of(self, network_id: str, address: str) -> str:
        """Of the task with this address; see `OverlayService.stack`."""
        return self._stack_of_task.get((network_id, address), "")

    def stacks_with(self, network_id: str, name: str) -> set[str]:
        """Those that have this name. Anything outside the stacks counts as the empty one."""
        owners = self._forward.get((network_id, name.lower()), {})
        return {self._stack_of_service.get((network_id, owner), "") for owner in owners}

    def lookup(self, network_id: str, name: str, asking: str = "", stack: str = "") -> list[str] | None:
        """Addresses of a name; [] if none of its tasks runs now; None for an unknown name. `asking`: the address of
        the container that asks. `stack`: only its services count."""
        if (own := self._own.get((network_id, asking))) is not None and name.lower() in own[0]:
            return own[1]
        by_owner = self._forward.get((network_id, name.lower()))
        if by_owner is None:
            return None
        return [
            address
            for owner, addresses in by_owner.items()
            if not stack or self._stack_of_service.get((network_id, owner)) == stack
            for address in addresses
        ]

    def reverse_lookup(self, network_id: str, address: str) -> str | None:
        return self._backward.get((network_id, address))


def _list_own_entries(service: OverlayService) -> dict[str, tuple[set[str], list[str]]]:
    """By a task's address. Members of a cluster may count each other in `tasks.NAME` before they listen, so they also
    find those that get no traffic until then."""
    names = {name.lower() for name in (service.name, *service.aliases)}
    entries = {}
    if service.name and any(task.awaits_listener for task in service.tasks):
        members = [task for task in service.tasks if task.serving or task.awaits_listener]
        addresses = [address for task in members for address in addresses_of(task)]
        listings = {f"tasks.{name}" for name in names}
        if not service.vip:
            listings |= names
        entries = {task.address: (listings, addresses) for task in members}
    return entries | {task.address: (names, addresses_of(task)) for task in _starting_tasks(service)}


def _starting_tasks(service: OverlayService) -> list[OverlayTask]:
    """The tasks that find themselves under the service's names: a health check or a listener may use them. While
    other tasks serve, a new one may want to join them by these names, so that takes a label."""
    if not service.name or (not service.resolves_self and any(task.serving for task in service.tasks)):
        return []
    return [task for task in service.tasks if task.pending and not task.serving]


def _iter_names(service: OverlayService) -> Iterable[tuple[str, list[str]]]:
    """Each name once, with its addresses."""
    if not service.name:
        return
    addresses = [address for task in service.tasks if task.serving for address in addresses_of(task)]
    own = [vip for vip, _ in backends_by_vip(service)] or addresses
    names = dict.fromkeys(name.lower() for name in (service.name, *service.aliases))
    for name in names:
        yield name, own
        yield f"tasks.{name}", addresses
    hosts: dict[str, list[str]] = {}
    pending: dict[str, list[str]] = {}
    for task in service.tasks:
        if task.serving or task.pending:
            yield task.name.lower(), addresses_of(task)
            if task.container_id:
                yield task.container_id[:_SHORT_ID], addresses_of(task)
            if task.hostname and task.hostname.lower() not in names:
                (hosts if task.serving else pending).setdefault(task.hostname.lower(), []).extend(addresses_of(task))
    # Members of a cluster such as etcd must find each other before they can become healthy.
    yield from (pending | hosts).items()


def _reverse_entries(service: OverlayService) -> Iterable[tuple[str, str]]:
    if service.name:
        for vip, _ in backends_by_vip(service):
            yield vip, service.name
    for task in service.tasks:
        for address in addresses_of(task):
            yield address, task.name
