"""The user's Compose project. Its files also work on a lab, with the same behavior as in `containers.py`."""

import hashlib
import json
from dataclasses import dataclass, replace

from tests.simulation.system.behaviors import CHECK_INTERVAL_S
from tests.simulation.system.containers import DATA_PATH, JOB_S, LATE_S, ROWS, STOP_S

STACK = "shop"
SITE = "shop.example.com"
DEBUG_PORT = 9229
BACKUP_SECRET = "backup"
REPOSITORY = "s3:s3.example.com/backups"
PERIOD_S = 60
"""Of the job and of backups."""
ANONYMOUS = "(anonymous)"
PER_SLOT = "part"
"""The key of a volume whose name has the task's slot."""
EXTERNAL = "external-"
"""Precedes the name of an external volume in its key."""

DOCKERFILE = """\
FROM busybox
ARG BUILD
ARG BROKEN
ENV BUILD=$BUILD BROKEN=$BROKEN
COPY program /program
CMD ["sh", "/program"]
"""
PROGRAM = f"""\
[ -z "$BROKEN" ] || {{ sleep 0.5; exit 1; }}
row() {{ [ "$ROLE" != db ] || echo "$DATASET $(date +%s) $(hostname)" >>{DATA_PATH}/{ROWS}; }}
case "$ROLE" in
    job) sleep {JOB_S:g}; [ -n "$HANG" ] || exit 0 ;;
    web) [ "$LISTENS" != late ] || sleep {LATE_S:g}
        if [ "$LISTENS" = loopback ]; then httpd -h /tmp -p 127.0.0.1:80; else httpd -h /tmp; fi ;;
esac
row
trap '[ "$ROLE" != db ] || sleep {STOP_S["db"]:g}; row; exit 143' TERM
sleep 100000 &
wait
"""


@dataclass(frozen=True)
class Service:
    name: str
    role: str
    """`web`, `worker`, `db` or `job`."""
    build: int = 1
    broken: bool = False
    setting: int = 0
    """A variable."""
    note: int = 0
    """A label of the service, which its containers do not see."""
    replicas: int | None = None
    volume: str = ""
    """The key of a volume, or the path of a host directory."""
    logs: str = ""
    """The key of a second volume."""
    uploads: str = ""
    """The path of a second host directory."""
    node: str = ""
    """The host name that its constraint demands."""
    dataset: str = ""
    """Identifies a database's rows, whatever its service and its volume are called."""
    moves: bool = False
    may_start_empty: bool = False
    backed_up: bool = False
    has_secret: bool = False
    key_secret: str = ""
    """The name of the secret that its variable KEY has."""
    has_admin: bool = False
    """The program serves /admin, and the route asks for a password there."""
    is_protected: bool = False
    """Its main route asks for a password."""
    canary: bool = False
    hangs: bool = False
    overlap: str = ""
    order: str = ""
    parallelism: int | None = None
    monitor: str = ""
    failure_action: str = ""
    max_failure_ratio: float | None = None
    exclusive: bool = False
    shares_volumes: bool = False
    port: int = 0
    """It is published."""
    port_address: str = ""
    memory: int = 0
    """Reserved bytes."""
    has_time_zone: bool = False
    """It mounts the host's, without `:ro`."""
    listens: str = ""
    """`loopback` or `late`."""
    starts: str = ""
    """How its program starts (`behaviors.py`). It then has a health check. A lab cannot replay this."""
    has_check: bool = True
    """With `starts`."""
    needs: str = ""
    """The service without which its program exits."""
    depends_on: tuple[str, ...] = ()
    after: str = ""
    """The label `shoal.after`, as the user has written it."""
    max_per_node: int = 0
    restart: str = ""
    fails: str = ""
    """How its program fails after a good start (`visitors.py`). A lab cannot replay this and the next three."""
    calls: str = ""
    """The service that responds for it."""
    debug_port: str = ""
    """`open` or `closed`: it has a second route."""
    check_interval: str = "1s"
    """Of the site's check. Empty: it has none."""
    start_period: str = ""
    has_sessions: bool = False
    host: str = SITE
    in_maintenance: bool = False
    replicated: bool = False
    works_alone: bool = False
    """A single member acknowledges writes."""
    hostname: str = ""
    uses_values: bool = False
    """It gets the variables of `Project.api_key`, as web services do, and SPARE."""

    @property
    def full_name(self):
        return f"{STACK}_{self.name}"

    def build_arguments(self):
        return {"BUILD": str(self.build), "BROKEN": "1" if self.broken else ""}

    def variables(self):
        values = {"ROLE": self.role, "SETTING": self.setting, "DATASET": self.dataset}
        values |= {"ADMIN": int(self.has_admin), "HANG": int(self.hangs), "LISTENS": self.listens}
        values |= {"STARTS": self.starts, "NEEDS": self.needs and f"{STACK}_{self.needs}"}
        values |= {"FAILS": self.fails, "CALLS": self.calls and f"{STACK}_{self.calls}"}
        values["SESSIONS"] = int(self.has_sessions)
        values["CLOSED"] = DEBUG_PORT if self.debug_port == "closed" else ""
        return {name: str(value) for name, value in values.items() if value}

    def labels(self):
        labels = {"note": str(self.note)}
        if self.role == "web" and self.host:
            labels |= {"shoal.http.host": self.host, "shoal.http.port": "80", "shoal.http.tls": "off"}
        if self.debug_port:
            labels |= {"shoal.http.route.debug.path": "/debug", "shoal.http.route.debug.port": str(DEBUG_PORT)}
        if self.in_maintenance:
            labels["shoal.http.maintenance"] = "true"
        if self.is_protected:
            labels["shoal.http.basic-auth"] = f"secret:{STACK}_admins"
        if self.has_admin:
            labels["shoal.http.route.admin.path"] = "/admin"
            labels["shoal.http.route.admin.basic-auth"] = f"secret:{STACK}_admins"
        if self.key_secret:
            labels["shoal.env.KEY"] = self.key_secret
        if self.after:
            labels["shoal.after"] = self.after
        if self.canary:
            labels["shoal.canary"] = "1"
        if self.role == "job" and self.restart != "no":
            labels["shoal.schedule"] = "* * * * *"
        if self.overlap:
            labels["shoal.schedule.overlap"] = self.overlap
        if self.moves:
            labels |= {"shoal.volumes": "move", "shoal.volumes.standby": "1m"}
        if self.may_start_empty:
            labels["shoal.volumes"] = "prefer"
        if self.replicated:
            labels["shoal.volumes"] = "replicated"
        if self.works_alone:
            labels["shoal.min-available"] = "1"
        # A user declares that the replicas of an app share their files, as the refusal says.
        has_common_files = self.role in ("web", "worker") and (self.volume or self.uploads)
        if self.shares_volumes or (has_common_files and (self.replicas or 1) > 1):
            labels["shoal.share-volumes"] = "true"
        if self.exclusive:
            labels["shoal.exclusive"] = "true"
        if self.backed_up:
            labels["shoal.backup"] = "* * * * *"
            labels |= {"shoal.backup.repository": REPOSITORY, "shoal.backup.secret": BACKUP_SECRET}
        return labels

    def compose_entry(self, directory, services):
        """`services`: all of the file."""
        deploy = {"labels": self.labels()}
        entry = {
            "build": {"context": str(directory), "args": self.build_arguments()},
            "environment": self.variables(),
            "networks": {"default": None},
            "deploy": deploy,
        }
        if self.replicas is not None:
            deploy["replicas"] = self.replicas
        update = {"order": self.order, "parallelism": self.parallelism, "monitor": self.monitor}
        if update := {name: value for name, value in update.items() if value not in ("", None)}:
            deploy |= {"update_config": update, "rollback_config": update}
        on_failure = {"failure_action": self.failure_action, "max_failure_ratio": self.max_failure_ratio}
        if on_failure := {name: value for name, value in on_failure.items() if value}:
            deploy["update_config"] = update | on_failure
        if self.role == "job":
            deploy["mode"] = "replicated-job"
        if self.role == "web" and self.check_interval:
            entry["healthcheck"] = {"test": ["CMD", "pidof", "httpd"], "interval": self.check_interval}
        if self.starts and self.has_check:
            entry["healthcheck"] = {"test": ["CMD", "check"], "interval": f"{CHECK_INTERVAL_S}s"}
        if self.start_period:
            entry["healthcheck"]["start_period"] = self.start_period
        if dependencies := [other for other in services if other.name in self.depends_on]:
            entry["depends_on"] = {other.name: _dependency_entry(other) for other in dependencies}
        if self.hostname:
            entry["hostname"] = self.hostname
        if self.restart:
            entry["restart"] = self.restart
        if self.port:
            entry["ports"] = [{"mode": "ingress", "target": 80, "published": str(self.port), "protocol": "tcp"}]
            if self.port_address:
                entry["ports"][0]["host_ip"] = self.port_address
        if self.memory:
            deploy["resources"] = {"reservations": {"memory": str(self.memory)}}
        if self.node:
            deploy["placement"] = {"constraints": [f"node.hostname=={self.node}"]}
        if self.max_per_node:
            deploy.setdefault("placement", {})["max_replicas_per_node"] = self.max_per_node
        if self.volume.startswith("/"):
            entry["volumes"] = [_bind_entry(self.volume, DATA_PATH)]
        elif self.volume:
            source = {} if self.volume == ANONYMOUS else {"source": self.volume}
            entry["volumes"] = [{"type": "volume", **source, "target": DATA_PATH, "volume": {}}]
        if self.logs:
            entry["volumes"].append({"type": "volume", "source": self.logs, "target": "/logs", "volume": {}})
        if self.uploads:
            entry.setdefault("volumes", []).append(_bind_entry(self.uploads, "/uploads"))
        if self.has_time_zone:
            entry.setdefault("volumes", []).append(_bind_entry("/etc/localtime", "/etc/localtime"))
        secrets = [
            name for name, used in (("token", self.has_secret), ("admins", self.has_admin or self.is_protected)) if used
        ]
        if secrets:
            entry["secrets"] = [{"source": name, "target": f"/run/secrets/{name}"} for name in secrets]
        return entry


@dataclass(frozen=True)
class Project:
    services: tuple[Service, ...] = ()
    token: int = 1
    """The content of a secret."""
    password: int = 1
    """For /admin."""
    name: str = STACK
    api_key: str = ""
    """In `.env`, for the variable API_KEY of the web services. They then crash if the variable CRASH is set."""
    is_tracked: bool = False
    """Its deployments record `commit`."""

    @property
    def commit(self):
        return hashlib.sha256(repr(self).encode()).hexdigest()[:12]

    def named(self, name):
        return next(service for service in self.services if name in (service.name, service.full_name))

    def with_role(self, *roles):
        return [service for service in self.services if service.role in roles]

    def with_changed(self, service, **changes):
        changed = replace(service, **changes)
        return replace(self, services=tuple(changed if other is service else other for other in self.services))

    def users(self):
        """The htpasswd file. Nobody logs in, so the hash only has to be well-formed."""
        return f"admin:$2b$04${self.password:053}\n"

    def compose_config(self, directory):
        """As `docker compose config --format json` prints it, which is also a valid Compose file."""
        keys = {service.volume for service in self.services if not service.volume.startswith("/")}
        keys |= {service.logs for service in self.services}
        volumes = sorted(keys - {"", ANONYMOUS})
        entries = {service.name: service.compose_entry(directory, self.services) for service in self.services}
        for service in self.services if self.api_key else ():
            if service.role == "web" or service.uses_values:
                entries[service.name]["environment"] |= {"API_KEY": "${API_KEY}", "BROKEN": "${CRASH:-}"}
            if service.uses_values:
                entries[service.name]["environment"]["SPARE"] = "${SPARE:-}"
        return {
            "name": STACK,
            "services": entries,
            "networks": {"default": {"name": f"{STACK}_default"}},
            "volumes": {key: _volume_entry(key) for key in volumes},
            "secrets": {
                name: {"name": f"{STACK}_{name}", "file": f"{directory}/{name}"} for name in ("token", "admins")
            },
        }

    def write(self, directory, repository=REPOSITORY):
        directory.mkdir(parents=True, exist_ok=True)
        files = {"Dockerfile": DOCKERFILE, "program": PROGRAM, "token": f"token {self.token}\n", "admins": self.users()}
        files["compose.yaml"] = json.dumps(self.compose_config("."), indent=1).replace(REPOSITORY, repository)
        files[".env"] = f"API_KEY={self.api_key}\n" if self.api_key else ""
        for name, text in files.items():
            (directory / name).write_text(text)


def _dependency_entry(service):
    return {"condition": "service_completed_successfully" if service.role == "job" else "service_started"}


def _volume_entry(key):
    if key.startswith(EXTERNAL):
        return {"name": key.removeprefix(EXTERNAL), "external": True}
    return {"name": f"{STACK}_{key}" + ("-{{.Task.Slot}}" if key == PER_SLOT else "")}


def _bind_entry(source, target):
    return {"type": "bind", "source": source, "target": target, "bind": {"create_host_path": True}}
