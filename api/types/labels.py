"""The names of labels that more than one package reads. A label that only one module parses has its name there.

`tests/unit/api/test_label_names.py` checks that no name is spelled out twice.
"""

from typing import Final

STACK_LABEL: Final = "com.docker.stack.namespace"
"""On each object of a stack: the stack's name."""
BUILD_KEY: Final = "com.docker.stack.build-key"
"""On a service with data: stands for the sources of its image."""
DEPLOYED_BY: Final = "com.docker.stack.deployed-by"
"""On a service: `shoal` if `shoal deploy` has translated it. Its starts then follow Compose's meaning, not Swarm's."""
NO_OUTBOUND: Final = "com.docker.swarm.no-outbound"
"""Of a container: it can open connections only on the swarm's networks."""
INTERNAL_ONLY: Final = "com.docker.stack.internal"
"""On the containers of a service whose own networks are all internal. The ingress network gives them no way out."""
DEPENDS_ON: Final = "com.docker.stack.depends-on"
"""On a service: the entries of `shoal.after` that come from `depends_on`. Its tasks wait for these only while that can
help (`manager.startup.order`)."""
ANONYMOUS_LABEL: Final = "com.docker.stack.anonymous"
"""On a volume that a Compose file does not name: its path in the container."""
CREATE_SUBPATH_LABEL: Final = "com.docker.stack.create-subpath"
"""On the mount of a volume: a missing subpath is created, as the source of a bind mount is. It is a label, because the
docker CLI drops the fields that it does not know when it updates a service."""
OWNER_LABEL: Final = "com.docker.stack.owner"
"""On a local volume: the `UID:GID` that its directory gets when it is created."""
COMPOSE_PROJECT_LABEL: Final = "com.docker.compose.project"

SERVICE_ID_LABEL: Final = "com.docker.swarm.service.id"
"""On a task's container."""

MAINTENANCE: Final = "shoal.http.maintenance"
AFTER: Final = "shoal.after"
"""On a service: names of services, with commas. Its tasks start once a task of each runs, and is healthy if it has
a health check. In a stack, the short names of the compose file will do."""
ASSETS: Final = "shoal.assets"
"""On a service: directories of its image, with commas. New tasks also get the previous image's static files there."""
BACKUP: Final = "shoal.backup"
"""On a service: the schedule of its volumes' backups."""
BACKUP_COMMAND: Final = "shoal.backup.command"
"""On a service: a command that runs in its container before each backup."""
BACKUP_REPOSITORY: Final = "shoal.backup.repository"
"""On a service: the location of its restic repository."""
BACKUP_SECRET: Final = "shoal.backup.secret"
"""On a service: the secret with the credentials of its repository."""
CANARY: Final = "shoal.canary"
"""On a service: the number of tasks that get a new task template before its promotion."""
DISPOSABLE: Final = "shoal.disposable"
"""On a service: `true`, or the paths in its container, with commas, whose data a restore of the site may lack."""
DNS: Final = "shoal.dns"
"""On a service: with `self`, its names lead a task to itself until it is running."""
MESH: Final = "shoal.mesh"
"""On a service: `local` keeps the routing mesh to tasks of the node that took the connection; `proxy` begins each TCP
connection with a PROXY protocol header with the client's address."""
PORT_CHECK: Final = "shoal.port-check"
"""On a service: with `false`, its tasks run before the ports of their routes accept connections."""
SCALE: Final = "shoal.scale"
"""On a service: the minimum and maximum replica count, and the target usage: `2-10 cpu=60% memory=80%`."""
SCHEDULE: Final = "shoal.schedule"
"""On a service: times as in a crontab: `0 3 * * *`, `@daily` or `@every 1h`."""
STANDBY: Final = "shoal.volumes.standby"
"""On a service: how often the standby copy of its volumes is refreshed."""
VOLUMES: Final = "shoal.volumes"
"""On a service: where a task starts again whose earlier task had local volumes on a node. `stay`: on this node alone,
and the task waits while it is away; `prefer`: elsewhere, with new volumes, while the node takes no tasks;
`move`: as `stay`, but a drain or a constraint moves the volumes (`manager.volumes`)."""
PREFER: Final = "prefer"
"""A value of `VOLUMES`. With it, a directory of the host may be storage that all nodes share."""
REPLICATED: Final = "replicated"
"""A value of `VOLUMES`: the replicas are copies of each other, which their program keeps in step."""

SSH: Final = "shoal.ssh"
"""On a node: how `shoal node` logs in to its host. The command's other labels begin with this name."""
