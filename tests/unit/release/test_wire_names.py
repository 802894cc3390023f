"""Names on the wire and on disk do not change (docs/contributing/extending.md, Pinned names)."""

import ast
import re
import tomllib
from importlib import import_module

import pytest

from api import errors
from api.rpc import errors as rpc_errors
from api.types.base import Record
from api.types.ca import Signer
from api.types.dataplane import OverlayChange
from cli.commands import COMMANDS
from manager import forward, operations
from tests.wirenames import pins, source
from worker.engine.networks.proxy import client

NOT_ENCODED = {Record, operations.Operation, OverlayChange, Signer}
"""Records that are never sent or stored themselves."""


@pytest.fixture(scope="module")
def difference():
    return pins.difference(pins.read())


def test_no_pinned_name_is_changed_or_removed(difference):
    assert not difference.missing, "\n".join(["other releases or users depend on these:", *difference.missing])


def test_new_names_are_recorded(difference):
    assert not difference.added, "\n".join(["run `.venv/bin/python -m tests.wirenames` for:", *difference.added])


def test_every_record_belongs_to_a_listed_format(difference):
    records = {struct for struct in pins.structs() if issubclass(struct, Record)}
    assert records - difference.classes == NOT_ENCODED, "list the format in tests/wirenames/formats.py"


def test_no_tag_is_derived_from_a_class_name():
    keywords = (node for module in source.trees() for node in source.nodes(module) if isinstance(node, ast.keyword))
    assert not [
        keyword for keyword in keywords if keyword.arg == "tag" and getattr(keyword.value, "value", None) is True
    ]


def test_wire_names_do_not_follow_class_names():
    names = {kind: kind.__name__ for kind in (operations.RotateRoot, errors.NotFound)}
    try:
        for kind in names:
            kind.__name__ = "Renamed"
        assert forward._encode_request(operations.RotateRoot()).method == "RotateRoot"
        assert rpc_errors.to_status(errors.NotFound("no such node"))[1] == "NotFound: no such node"
    finally:
        for kind, name in names.items():
            kind.__name__ = name


def test_modules_named_in_strings_exist():
    pattern = re.compile(rf"({'|'.join(source.PACKAGES)})(\.[a-z_]+)+")
    named = {literal for literal in source.literals() if pattern.fullmatch(literal)} - set(source.file_names(()))
    assert len(named) >= 5
    assert not {name for name in named if not name.endswith((".json", ".log"))} - set(source.trees())


def test_commands_and_the_entry_point_exist():
    scripts = tomllib.loads((source.ROOT / "pyproject.toml").read_text())["project"]["scripts"]
    for target in (*scripts.values(), *(f"cli.{command.entry_point}" for command in COMMANDS.values())):
        module, _, function = target.partition(":")
        assert callable(getattr(import_module(module), function))


def test_the_files_of_the_userland_proxy_exist():
    assert client.version(), "it reads the relay's files by name"
