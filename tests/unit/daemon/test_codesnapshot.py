"""Modules that are imported after their files have changed."""

import importlib
import shutil
import sys
from importlib.machinery import SourceFileLoader

import pytest

from daemon import codesnapshot

PACKAGE = "snapshot_example"


@pytest.fixture
def package(tmp_path, monkeypatch):
    directory = tmp_path / PACKAGE
    (directory / "inner").mkdir(parents=True)
    (directory / "__init__.py").write_text("")
    (directory / "inner/__init__.py").write_text("RELEASE = 1\n")
    (directory / "inner/part.py").write_text(f"from {PACKAGE}.inner import RELEASE\nVALUE = RELEASE * 10\n")
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(sys, "meta_path", [codesnapshot.Snapshot(tmp_path, [PACKAGE]), *sys.meta_path])
    yield directory
    for name in [name for name in sys.modules if name.startswith(PACKAGE)]:
        del sys.modules[name]


def test_an_unchanged_module_comes_from_its_file(package):
    part = importlib.import_module(f"{PACKAGE}.inner.part")
    assert (part.VALUE, type(part.__loader__)) == (10, SourceFileLoader)


def test_a_replaced_module_is_that_of_the_snapshot_and_leaves_no_bytecode(package, monkeypatch):
    monkeypatch.setattr(sys, "dont_write_bytecode", False)
    (package / "inner/__init__.py").write_text("RELEASE = 2\n")
    (package / "inner/part.py").write_text("VALUE = 0\n")
    part = importlib.import_module(f"{PACKAGE}.inner.part")
    assert (part.VALUE, part.__file__) == (10, str(package / "inner/part.py"))
    assert not (package / "inner/__pycache__").exists()


def test_a_removed_package_can_be_imported(package):
    shutil.rmtree(package)
    assert importlib.import_module(f"{PACKAGE}.inner.part").VALUE == 10


def test_unreadable_files_do_not_stop_the_daemon(tmp_path, caplog):
    finders = list(sys.meta_path)
    codesnapshot.install(tmp_path / "missing")
    assert sys.meta_path == finders
    assert "restart it right after an upgrade" in caplog.text
