"""Nothing reaches readers, or bypasses the audit log, because nobody has thought about it."""

import json
from pathlib import Path
from typing import Any

import msgspec
import pytest

from api.rules.specs.specdiff import logged_differences
from api.server.access import masks
from api.server.access.redact import find_unclassified, redact_json
from api.server.access.routes import ADMINS, AUDITED, READERS, Unfiltered
from api.types.base import Api
from api.types.labels import BACKUP_REPOSITORY
from api.types.stacks import Origin
from api.types.swarm import ContainerSpec, ServiceSpec, TaskSpec
from api.types.swarm_views import ServiceView
from daemon.config.settings import Config
from daemon.daemon import Daemon

ROUTES = """
Add each of these routes, as written here, to one table in api/server/access/routes.py:
  READERS  it changes nothing, and readers may use it. The value says what it returns: Json(Type) for `reply`,
           JsonLines(Type) for a stream written with `to_json`, Unfiltered() only for logs and counters
  ADMINS   it changes nothing, but shows files, variables, tokens or other secret values. If in doubt, choose this
  AUDITED  it changes, executes or copies something. The value is the audit log's action, such as "service.update"
Routes:
"""
FIELDS = """
Readers can request these fields. Add each to FIELDS in api/server/access/fields.py, under "module.Struct":
  "module.Struct": Fields("Key Other")        it cannot hold a secret value: append its JSON key to the string
  "module.Struct": Fields("...", Key=error)   it can: choose a function of masks.py (error, own_text for URLs,
                                              text, variables, options, command, hidden)
  "module.Struct": Fields("...", Key=Type)    it has no type (Any): name the struct that it holds, or `public`
Fields:
"""


async def test_every_route_is_in_exactly_one_table(tmp_path: Path) -> None:
    config = Config(data_root=tmp_path, exec_root=tmp_path / "run")
    served = {f"{route.method} {route.path}" for route in Daemon(config, lambda: config).routes}
    listed = [*READERS, *ADMINS, *AUDITED]
    if missing := served - set(listed):
        pytest.fail(ROUTES + "\n".join(f'  "{name}"' for name in sorted(missing)), pytrace=False)
    assert set(listed) - served == set(), "remove these from api/server/access/routes.py: the daemon has no such route"
    assert len(listed) == len(set(listed)), "a route is in two tables of api/server/access/routes.py"
    assert all(reader.startswith("GET ") for reader in READERS)


def test_every_field_that_readers_can_request_is_classified() -> None:
    """The structs have the fields of all API versions."""
    kinds = [rule.kind for rule in READERS.values() if not isinstance(rule, Unfiltered)]
    if missing := {field for kind in kinds for field in find_unclassified(kind)}:
        pytest.fail(FIELDS + "\n".join(f"  {name}" for name in sorted(missing)), pytrace=False)


def test_a_client_decodes_the_origin_that_a_reader_gets() -> None:
    origin = Origin(checkout="digest", empty_variables=["A"], job_files={"job": "digest"}, root_commits=["digest"])
    shown = redact_json(Origin, msgspec.json.encode(origin))
    assert b"digest" not in shown
    assert msgspec.json.decode(shown, type=Origin).checkout == masks.HIDDEN


class Unlisted(Api):
    password: str


def test_unclassified_fields_are_reported_and_dropped() -> None:
    assert list(find_unclassified(list[Unlisted])) == ["test_access_tables.Unlisted.Password"]
    assert redact_json(list[Unlisted], b'[{"Password": "x"}]') == b"[{}]"
    sent = {"ID": "a", "New": "x", "Spec": {"Name": "web", "TaskTemplate": {"New": "x"}, "Mode": "x"}}
    assert json.loads(redact_json(ServiceView, json.dumps(sent).encode())) == {
        "ID": "a",
        "Spec": {"Name": "web", "TaskTemplate": {}, "Mode": None},
    }


@pytest.mark.parametrize(
    ("mask", "value", "shown"),
    [
        (masks.mask_variables, ["A=b=c", "EMPTY=", "UNSET"], ["A=<hidden>", "EMPTY=<hidden>", "UNSET"]),
        (masks.mask_command, ["redis-server", "--requirepass", "x"], ["redis-server", "<hidden>"]),
        (masks.mask_command, ["redis-server --requirepass x"], ["redis-server", "<hidden>"]),
        (masks.mask_command, "PGPASSWORD=x pg_dump", "PGPASSWORD=<hidden> <hidden>"),
        (masks.mask_command, [], []),
        (
            masks.mask_variables,
            ["spring.url=x", "PW: x", "URL:db://u:x@h?a=1"],
            ["spring.url=<hidden>", *["<hidden>"] * 2],
        ),
        (masks.mask_variables, ["MIIEvQxa", "abQx==", "abQxY="], ["<hidden>"] * 3),
        (masks.mask_command, ["-px"], ["<hidden>"]),
        (masks.mask_command, ["--password=x"], ["<hidden>"]),
        (masks.mask_command, ["db://u:x@h/?a=1"], ["<hidden>"]),
        (masks.mask_command, ["/usr/bin/g++"], ["/usr/bin/g++"]),
        (masks.mask_action, "exec_start: redis://:x@db", "exec_start: <hidden>"),
        (masks.mask_labels, {"com.docker.compose.config-hash": "5d5a"}, {"com.docker.compose.config-hash": "<hidden>"}),
        (masks.mask_origin, "https://u:x@ca:8888/x/sign?token=x", "https://ca:8888"),
        (masks.mask_origin, "https://ca?token=x", "https://ca"),
        (masks.mask_origin, "https://u:x/y@ca/sign", "https://<hidden>"),
        (masks.whole_seconds, "2026-05-04T09:30:12.482113005Z", "2026-05-04T09:30:12Z"),
        (masks.mask_origin, "u:x@ca", "<hidden>"),
        (masks.mask_action, "exec_start: mysql -px", "exec_start: mysql <hidden>"),
        (masks.mask_action, "health_status: healthy", "health_status: healthy"),
        (masks.own_text, "rest:https://ann:p@ss@host/a@b", "rest:https://<hidden>@host/a@b"),
        (masks.own_text, "s3:https://key:ab/cd+e@host/bucket", "s3:https://<hidden>@host/bucket"),
        (masks.own_text, "s3:https://key:12/ab/cd@host/bucket: no", "s3:https://<hidden>@host/bucket: no"),
        (masks.own_text, "s3:https://key:a@b/c@host/bucket", "s3:https://<hidden>@host/bucket"),
        (masks.own_text, "at s3:htkey:ab/cd@host/bucket", "at s3:<hidden>@host/bucket"),
        (masks.own_text, 'parse "https://key:a/b@c@host/bucket"', 'parse "https://<hidden>@host/bucket"'),
        (masks.own_text, "s3:https://host/bucket/a@b", "s3:https://host/bucket/a@b"),
        (masks.own_text, "No such image: org/s3:1@sha256:0", "No such image: org/s3:1@sha256:0"),
        (masks.own_text, "docker://busybox:latest@sha256:0", "docker://busybox:latest@sha256:0"),
        (
            masks.mask_labels,
            {BACKUP_REPOSITORY: "s3:http://key:ab@host/b"},
            {BACKUP_REPOSITORY: "s3:http://<hidden>@host/b"},
        ),
        (masks.mask_labels, {BACKUP_REPOSITORY: "sftp://ann@host/b"}, {BACKUP_REPOSITORY: "sftp://ann@host/b"}),
        (masks.own_text, "https://host:5000/app@sha256:0", "https://host:5000/app@sha256:0"),
        (masks.own_text, "https://[::1]:5000/app@sha256:0", "https://[::1]:5000/app@sha256:0"),
        (masks.own_text, '{"message":"data: user=a,password=x"}', '{"message":"data: user=a,password=<hidden>"}'),
        (masks.mask_proxy, "ann:x/y@proxy:3128", "<hidden>@proxy:3128"),
        (masks.mask_proxy, "http://ann:x@proxy", "http://<hidden>@proxy"),
    ],
)
def test_values_are_masked_for_readers(mask: Any, value: Any, shown: Any) -> None:
    assert mask(value) == shown


def test_the_audit_log_gets_no_password_of_a_refused_value() -> None:
    container = ContainerSpec(env=["PASSWORD: hunter2"])
    spec = ServiceSpec(
        labels={BACKUP_REPOSITORY: "sftp:ann:hunter2@nas:/b"}, task_template=TaskSpec(container_spec=container)
    )
    assert list(logged_differences(ServiceSpec(), spec)) == [
        "Env.<hidden>: added",
        f"Labels.{BACKUP_REPOSITORY}: none -> sftp:***@nas:/b",
    ]
