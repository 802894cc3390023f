"""The upgrade's probe of the return path, in a network namespace of the test's own."""

import subprocess

import pytest

from cli.host import closingports
from worker.engine.networks.kernel.nft import list_names_here
from worker.engine.syscalls import netns

pytestmark = pytest.mark.root


def tc(*words):
    return subprocess.run(["tc", "qdisc", *words], capture_output=True, text=True, check=True).stdout


def test_the_probe_changes_nothing_and_its_command_repairs_the_path():
    def body():
        before = tc("show")
        assert closingports.probe_return_path() == ""
        assert (tc("show"), list_names_here()) == (before, set())
        tc("add", "dev", "lo", "ingress")
        command = closingports.probe_return_path()
        assert command.startswith("tc ")
        subprocess.run(["sh", "-c", command], check=True)
        assert closingports.probe_return_path() == ""

    netns.run_in_new_namespace(body)


def test_a_kernel_that_refuses_the_rules_needs_the_modules(monkeypatch):
    monkeypatch.setattr(closingports, "_run_nft", lambda commands: None)
    assert netns.run_in_new_namespace(closingports.probe_return_path).startswith("modprobe -a ")
