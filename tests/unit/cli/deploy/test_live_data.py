"""Which one-off commands may write to the data of a service that runs."""

import shlex

import pytest

from api.rules.labels import httplabels
from cli.swarm.oneoff.livedata import protection_beside
from tests.unit.data.stacks import mounting, stack_of

BACKUP = {"shoal.backup": "@daily"}


def outcome(own, command, entrypoint=None, **keys):
    spec = stack_of({"db": mounting("data", **keys)}).services[0].spec
    found = protection_beside(spec, shlex.split(own), shlex.split(command), entrypoint)
    return "read-only" if found.read_only else "warning" if found.warning else "nothing"


@pytest.mark.parametrize(
    "command",
    [
        "",
        "-c fsync=off",
        "/usr/bin/postgres --single",
        "pg_ctl -D /data start",
        "docker-entrypoint.sh postgres",
        "gosu postgres postgres -c jit=off",
        "su postgres -c 'pg_ctl restart'",
        "sh -ec 'rm -f postmaster.pid; PGDATA=/data exec postgres'",
        "env A=b mysqld",
    ],
)
def test_a_second_server_gets_the_data_read_only(command) -> None:
    assert outcome("postgres", command) == "read-only"


@pytest.mark.parametrize(
    "command",
    [
        "pg_dump -U postgres",
        "gosu postgres psql -c postgres",
        "pg_ctl status",
        "sh",
        "sh -c 'psql postgres'",
        "sh -c \\'",
    ],
)
def test_a_non_server_command_on_live_database_files_gets_a_warning(command) -> None:
    assert outcome("postgres", command) == "warning"


def test_the_entrypoint_and_the_image_count() -> None:
    assert outcome("postgres", "--single", "postgres") == "read-only"
    assert outcome("postgres", "postgres", "docker-entrypoint.sh") == "read-only"
    assert outcome("postgres", "", "sh") == "warning"
    assert outcome("--auth", "--repair", image="mongo:7") == "read-only"


@pytest.mark.parametrize(
    ("own", "command"),
    [
        ("/app/server --port 80", "/app/server migrate"),
        ("flask --app x run", "flask --app x db upgrade"),
        ("python3.11 -m app", "python3.11 manage.py migrate"),
        ("serve", "--migrate"),
    ],
)
def test_a_migration_on_live_data_gets_a_warning_only_with_a_backup_label(own, command) -> None:
    assert outcome(own, command) == "nothing"
    assert outcome(own, command, labels=BACKUP) == "warning"


@pytest.mark.parametrize("command", ["", "serve --port 80"])
def test_the_own_command_is_read_only_for_a_service_with_the_labels_of_a_database(command) -> None:
    assert outcome("serve --port 80", command, labels=BACKUP) == "read-only"
    assert outcome("serve --port 80", command) == "warning"
    assert outcome("serve --port 80", command, labels=BACKUP | {httplabels.HOST: "example.com"}) == "warning"
