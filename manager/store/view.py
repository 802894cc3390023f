"""Reading the store. A view reads the live tables; between two awaits nothing changes, so a synchronous stretch of
reads is consistent."""

from collections.abc import Mapping

from api.rules.access.grants import Scope
from api.rules.labels.httplabels import HOST
from api.types.access import ApiClient
from api.types.objects import Attachment, Cluster, Node, Service, SwarmNetwork, Task, TaskState
from api.types.secret import Config, Kind, Secret
from api.types.site import SITE_ID, SiteBackup, SiteRestore
from manager.store.addresses import AddressUse
from manager.store.memory import Tables
from manager.store.tables import TABLE_OF, StoreObject, Table, slot_key


class View:
    """Typed reads. Lists are in the order of creation."""

    def __init__(self, tables: Tables) -> None:
        self._tables = tables

    @property
    def index(self) -> int:
        """The Raft index of the reads."""
        return self._tables.index

    @property
    def address_uses(self) -> Mapping[tuple[str, str], AddressUse]:
        """By network id and address, the last changed last. Pending proposals are not part of it."""
        return self._tables.addresses.uses

    @property
    def highest_vni(self) -> int:
        """Of all networks so far, also removed ones."""
        return self._tables.addresses.highest_vni

    def get[T: StoreObject](self, kind: type[T], item_id: str) -> T | None:
        item: T | None = self._tables.rows[TABLE_OF[kind].name].get(item_id)
        return item

    def all[T: StoreObject](self, kind: type[T]) -> list[T]:
        return self._tables.rows[TABLE_OF[kind].name].all()

    def by_id[T: StoreObject](self, kind: type[T]) -> Mapping[str, T]:
        """As `all`, without a copy: valid until the next change."""
        return self._tables.rows[TABLE_OF[kind].name].all_by_id()

    def is_empty(self, table: Table) -> bool:
        return not self._tables.rows[table.name].all_by_id()

    def cluster(self) -> Cluster | None:
        """The cluster object; None before the first manager has written it."""
        return next(iter(self.all(Cluster)), None)

    def node_name(self, node_id: str) -> str:
        """For messages. A node that has been removed has only its ID."""
        node = self.get(Node, node_id)
        return node.shown_name if node is not None else node_id

    def ingress(self) -> SwarmNetwork | None:
        """The network of the routing mesh."""
        return next((network for network in self.all(SwarmNetwork) if network.spec.ingress), None)

    @property
    def is_without_mesh(self) -> bool:
        """Whether a user has removed the ingress network and made no other yet. A new swarm has none either, but soon
        will."""
        cluster = self.cluster()
        return cluster is not None and cluster.ingress_removed != 0 and self.ingress() is None

    def site_backup(self) -> SiteBackup | None:
        return self.get(SiteBackup, SITE_ID)

    def site_restore(self) -> SiteRestore | None:
        return self.get(SiteRestore, SITE_ID)

    @property
    def is_rehearsal(self) -> bool:
        """Whether this swarm is a restored copy that no user has declared to be the site."""
        restore = self.site_restore()
        return restore is not None and restore.rehearsal

    @property
    def is_site(self) -> bool:
        """Whether this swarm runs the schedules and the backups: it is no rehearsal, and no other has replaced it."""
        backup = self.site_backup()
        return not self.is_rehearsal and (backup is None or not backup.replaced_by)

    def scopes_of(self, stack: str) -> list[Scope]:
        """Of the certificates that may deploy the stack, apart from administrators'."""
        scopes = (
            Scope(client.id, client.stack, tuple(client.grants), client.includes_prefix)
            for client in self.all(ApiClient)
        )
        return [scope for scope in scopes if scope.covers(stack)]

    def confining_patterns(self, stack: str) -> frozenset[str]:
        """Those of `Cluster.confined_stacks` that cover the stack."""
        cluster = self.cluster()
        patterns = cluster.confined_stacks if cluster is not None else []
        return frozenset(pattern for pattern in patterns if Scope.of_pattern(pattern).covers(stack))

    def service_named(self, name: str) -> Service | None:
        return next(self._tables.rows["services"].find("name", name.lower()), None)

    def network_named(self, name: str) -> SwarmNetwork | None:
        return next(self._tables.rows["networks"].find("name", name), None)

    def get_dependency(self, kind: Kind, item_id: str) -> Secret | Config | None:
        item: Secret | Config | None = self._tables.rows[f"{kind}s"].get(item_id)
        return item

    def list_dependencies(self, kind: Kind) -> list[Secret | Config]:
        return self._tables.rows[f"{kind}s"].all()

    def dependency_named(self, kind: Kind, name: str) -> Secret | Config | None:
        return next(self._tables.rows[f"{kind}s"].find("name", name.lower()), None)

    def tasks_of_service(self, service_id: str) -> list[Task]:
        return list(self._tables.rows["tasks"].find("service", service_id))

    def tasks_on_node(self, node_id: str) -> list[Task]:
        return list(self._tables.rows["tasks"].find("node", node_id))

    def tasks_on_node_by_id(self, node_id: str) -> Mapping[str, Task]:
        """Without a copy: valid until the next change."""
        return self._tables.rows["tasks"].find_by_id("node", node_id)

    def routed_services(self) -> list[Service]:
        """The services with a host name for the HTTP proxy."""
        rows = self._tables.rows["services"]
        routed = rows.find_by_id("label", HOST)
        return [routed[service_id] for service_id in filter(routed.__contains__, rows.all_by_id())] if routed else []

    def attachments_on_node(self, node_id: str) -> list[Attachment]:
        return list(self._tables.rows["guests"].find("node", node_id))

    def tasks_of_slot(self, service_id: str, slot: int, node_id: str = "") -> list[Task]:
        return list(self._tables.rows["tasks"].find("slot", slot_key(service_id, slot, node_id)))

    def tasks_in_state(self, state: TaskState) -> list[Task]:
        return list(self._tables.rows["tasks"].find("state", state.label))
