"""A lint rule: the daemon lists and removes directories by their paths only where the files are its own.

Ruff's list of banned names holds for the whole project, and an exception lifts all of its bans for a file.
"""

import ast

from lab.paths import ROOT

BANNED = {"os.listdir", "os.scandir", "os.walk", "os.fwalk", "shutil.rmtree"}
ALLOWED = (
    # The walker, and the code that works by descriptors beside it.
    "worker/engine/files/",
    # In a sandbox, with the volume as its root.
    "worker/volumes/checksums/",
    # The daemon's own files.
    "daemon/codesnapshot.py",
    "daemon/features/history/store.py",
    "daemon/swarm/state.py",
    "worker/engine/containers/dockerpaths.py",
    "worker/engine/containers/lifecycle/restore.py",
    "worker/engine/containers/subpaths.py",
    "worker/engine/images/blobs.py",
    "worker/engine/images/layers.py",
    "worker/engine/networks/httpproxy/supervisor.py",
    "worker/engine/plugins/engine.py",
    "worker/engine/runtime/runtime.py",
    "worker/tasklogs/",
    # /proc, /dev and cgroups.
    "daemon/system.py",
    "worker/engine/networks/httpproxy/process.py",
    "worker/engine/networks/kernel/listeners.py",
    "worker/engine/networks/kernel/nfthelper.py",
    "worker/engine/runtime/fastpath.py",
    "worker/engine/runtime/freezer.py",
    "worker/engine/runtime/host.py",
    "worker/engine/runtime/processtree.py",
    "worker/engine/runtime/warmup.py",
)


def find_banned_names(source: str) -> set[str]:
    if not any(name.partition(".")[2] in source for name in BANNED):
        return set()
    names = set()
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name):
            names.add(f"{node.value.id}.{node.attr}")
        elif isinstance(node, ast.ImportFrom):
            names.update(f"{node.module}.{alias.name}" for alias in node.names)
    return names & BANNED


def test_untrusted_trees_are_read_only_through_a_root():
    uses = [
        f"{path.relative_to(ROOT)}: {name}"
        for package in ("daemon", "worker")
        for path in (ROOT / package).rglob("*.py")
        if not str(path.relative_to(ROOT)).startswith(ALLOWED)
        for name in find_banned_names(path.read_text())
    ]
    assert uses == [], "use Root or remove_tree from worker/engine/files, or list a module that has only its own files"


def test_the_rule_finds_calls_references_and_imports():
    source = "from os import walk\nrun(shutil.rmtree, os.listdir(path))\nroot.walk()"
    assert find_banned_names(source) == {"os.walk", "shutil.rmtree", "os.listdir"}
