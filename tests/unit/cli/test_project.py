"""What commands mean in a directory with a Compose file, and what a script that runs there still gets."""

import contextlib
import sys
from types import SimpleNamespace

import pytest

from api.errors import InvalidArgument, Unavailable
from api.types.labels import STACK_LABEL
from cli.swarm import status
from cli.swarm.common import project

STACKS = {"shop_web": "shop", "blog_web": "blog", "other": ""}


class Manager:
    environment = {}

    def __init__(self, stacks=STACKS, histories=()):
        self.stacks, self.histories = stacks, histories

    def get(self, path, kind, filters=None):
        if self.stacks is None or path in ("/swarm/site", "/swarm/troubles"):
            raise Unavailable("the swarm has no leader")
        if path.endswith("/revisions"):
            return SimpleNamespace(revisions=[name for name in self.histories if f"/{name}/" in path])
        labels = (filters or {}).get("label")
        return [
            SimpleNamespace(id=name, spec={"Name": name, "Labels": {STACK_LABEL: stack}})
            for name, stack in self.stacks.items()
            if labels in (None, [f"{STACK_LABEL}={stack}"])
        ]

    def request(self, method, path, service):
        assert (method, path, service) == ("GET", "/swarm/status", None)
        return list(self.stacks)


@pytest.fixture(autouse=True)
def shop(tmp_path, monkeypatch):
    (tmp_path / "compose.yaml").touch()
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(project, "Project", lambda *arguments: SimpleNamespace(name=lambda: "shop"))


@pytest.mark.parametrize(
    ("on_terminal", "stacks", "listed"),
    [
        (True, STACKS, "shop_web"),
        (True, {"other": ""}, "other"),
        (False, STACKS, "shop_web blog_web other"),
    ],
)
def test_status_leaves_out_other_stacks_only_on_a_terminal(on_terminal, stacks, listed, monkeypatch):
    monkeypatch.setattr(sys.stdout, "isatty", lambda: on_terminal)
    monkeypatch.setattr(status, "connect", lambda given, changes: contextlib.nullcontext(Manager(stacks)))
    monkeypatch.setattr(status, "decode", lambda names, kind: [SimpleNamespace(id=name) for name in names])
    monkeypatch.setattr(status, "format_table", lambda reports: " ".join(report.id for report in reports))
    monkeypatch.setattr(status, "describe_mixtures", lambda reports: {})
    assert status.main([]) == listed


def test_a_full_name_comes_before_a_short_one():
    assert project.full_name(Manager(), "web") == "shop_web"
    assert project.full_name(Manager(STACKS | {"web": ""}), "web") == "web"


def test_a_name_needs_neither_a_leader_nor_a_valid_compose_file(monkeypatch, capsys):
    def unreadable(*arguments):
        raise InvalidArgument("a variable is not set")

    assert project.full_name(Manager(stacks=None), "shop_web") == "shop_web"
    monkeypatch.setattr(project, "Project", unreadable)
    assert project.full_name(Manager(), "web") == "web"
    assert "a variable is not set" in capsys.readouterr().err


def test_a_number_is_a_revision_unless_a_present_or_removed_stack_has_that_name():
    assert project.stack_and_numbers(Manager(), "7", []) == ("shop", [7])
    assert project.stack_and_numbers(Manager({"7_web": "7"}), "7", [2]) == ("7", [2])
    assert project.stack_and_numbers(Manager(histories=["7"]), "7", []) == ("7", [])
