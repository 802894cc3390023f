"""New versions of secrets and configs roll through the services with an older version.

The label `shoal.follow` on a new secret or config requests this. Each of the services is updated under its own update
rules. Once all have the new version in their spec, the secret or config is marked as done: a service that goes back to
an older version later is not moved again. Runs on the leader; the store shows what is left to do.
"""

import logging
from collections.abc import Mapping

import msgspec

from api.rules.labels import secretenv
from api.rules.specs.specparts import with_container
from api.types.labels import BACKUP_SECRET
from api.types.objects import Service
from api.types.secret import TYPES, Config, Kind, Secret
from api.types.swarm import ServiceSpec
from manager.data.volumesets import backup_secret
from manager.labels import follow
from manager.labels.definitions import FOLLOW
from manager.store.store import Batch, Store
from manager.store.transitions import Component
from manager.updates import revisions

log = logging.getLogger(__name__)


class ConfigRollout:
    """The leader's loop."""

    def __init__(self, store: Store) -> None:
        self._store = store

    async def run(self) -> None:
        """Until cancelled."""
        async with self._store.watch([f"{kind}s" for kind in TYPES]) as watch:
            while True:
                while moved := await self._store.update(Component.MANAGER, _advance_rollout):
                    log.info("switched a service to a new config or secret version %s", moved)
                await watch.next()


def _advance_rollout(batch: Batch) -> str:
    """Move a service, or mark finished secrets and configs. Returns the text of this step, "" if nothing is left."""
    for kind in TYPES:
        for dependency in batch.view.list_dependencies(kind):
            if FOLLOW not in dependency.spec.labels or dependency.followed:
                continue
            if follow.names_nothing(batch.view, kind, dependency):
                continue  # not done: it stays a problem, and a corrected label takes effect
            older = {
                candidate.id: candidate.spec.name
                for candidate in batch.view.list_dependencies(kind)
                if follow.is_successor_of(dependency, candidate)
            }
            skipped = False
            for service in batch.view.all(Service):
                with batch.isolate_errors(service.id) as outcome:
                    spec = with_new_version(service, kind, older, dependency)
                    if kind == "secret" and backup_secret(batch.view, service) in older.values():
                        spec = msgspec.structs.replace(spec, labels=spec.labels | {BACKUP_SECRET: dependency.spec.name})
                    if spec is not service.spec:
                        updated = revisions.apply_update(batch.view, service, spec, batch.now)
                        batch.put(msgspec.structs.replace(updated, job=service.job))  # a job does not run again for it
                        return f"service={service.id} {kind}={dependency.spec.name}"
                skipped |= outcome.failed
            if not skipped:
                batch.put(msgspec.structs.replace(dependency, followed=True))
                return f"{kind}={dependency.spec.name} done"
    return ""


def with_new_version(
    service: Service, kind: Kind, older: Mapping[str, str], dependency: Secret | Config
) -> ServiceSpec:
    """The service's spec with the new version in place of older versions, as the same files; unchanged without any.

    `older`: their names by id.
    """
    labels = service.spec.labels
    container = service.spec.task_template.container_spec
    if kind == "secret":
        secrets = [
            msgspec.structs.replace(secret, secret_id=dependency.id, secret_name=dependency.spec.name)
            if secret.secret_id in older
            else secret
            for secret in container.secrets
        ]
        variables = {name: dependency.spec.name for name, old in container.secret_env.items() if old in older.values()}
        labels = labels | {secretenv.PREFIX + name: new for name, new in variables.items()}
        changed = msgspec.structs.replace(container, secrets=secrets, secret_env=container.secret_env | variables)
    else:
        configs = [
            msgspec.structs.replace(config, config_id=dependency.id, config_name=dependency.spec.name)
            if config.config_id in older
            else config
            for config in container.configs
        ]
        changed = msgspec.structs.replace(container, configs=configs)
    if changed == container:
        return service.spec
    return with_container(msgspec.structs.replace(service.spec, labels=labels), changed)
