"""Which one-off commands may write to the data of a service that runs."""

from __future__ import annotations

import pytest

from api.wire import httplabels
from cli.swarm.oneoff.livedata import is_single_writer, starts_again
from tests.unit.cli.deploy.test_revert import spec


@pytest.mark.parametrize(
    ("own", "command", "entrypoint", "expected"),
    [
        ("postgres", "", None, True),
        ("postgres", "-c fsync=off", None, True),
        ("postgres -c jit=off", "/usr/bin/postgres --single", None, True),
        ("postgres", "--single", "postgres", True),
        ("postgres", "pg_dump -U postgres", None, False),
        ("postgres", "", "sh", False),
        ("python app.py", "python manage.py migrate", None, False),
        ("python -m app", "python -m app", None, True),
        ("sh -c serve", "sh -c migrate", None, False),
    ],
)
def test_a_second_server_is_told_from_other_commands(own, command, entrypoint, expected) -> None:
    assert starts_again(own.split(), command.split(), entrypoint) is expected


def test_the_labels_of_a_database_protect_it_from_every_command() -> None:
    assert is_single_writer(spec("db", Labels={"shoal.backup": "@daily"}))
    assert not is_single_writer(spec("app", Labels={"shoal.volumes": "stay"}))
    assert not is_single_writer(spec("web", Labels={"shoal.backup": "@daily", httplabels.HOST: "example.com"}))
