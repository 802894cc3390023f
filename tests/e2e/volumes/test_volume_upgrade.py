"""Volumes, standby copies and repositories of release 0.2.0 in this release."""

import json
import os

import pytest

from lab import swarm
from lab.hosts import host_lib
from lab.lab import running
from tests.e2e.client import ModernDocker
from tests.e2e.conftest import RUN
from tests.releases import V0_2_0, unpack
from tests.support.volumes import CREDENTIALS, Writer

pytestmark = pytest.mark.timeout(900)
OTHER = {"w1": "w2", "w2": "w1"}


def test_the_data_of_release_0_2_0_survives_an_upgrade_and_a_wrong_standby_copy_is_repaired(tmp_path):
    (tree := tmp_path / "release").mkdir()
    (repository := tmp_path / "repository").mkdir()
    old = unpack(V0_2_0, tree)
    with running(f"{RUN}-volup", managers=1, workers=2) as lab:

        def refreshed():
            for _ in range(2):
                seen = (writer.until(writer.row, "the list")["Standby"] or {}).get("Time", "")
                writer.until(lambda seen=seen: writer.row()["Standby"]["Time"] > seen, "a refresh")

        for host in ("m1", *OTHER):
            lab.stop(host)
            lab.start(host, program=old)
        swarm.form(lab)
        ModernDocker(lab.socket("m1")).ok("secret", "create", "backup", "-", stdin=CREDENTIALS)
        labels = {"shoal.volumes": "move", "shoal.volumes.standby": "5s", "shoal.backup": "@yearly"}
        labels |= {"shoal.backup.repository": str(repository), "shoal.backup.secret": "backup"}
        writer = Writer(lab, "old")
        source = writer.create(labels | {"shoal.backup.keep": "last=1"})
        (writer.path(source) / "balance").write_text("256")
        refreshed()
        lab.run("m1", *old, "volume", "backup", "old").check_returncode()

        for host in ("m1", *OTHER):
            lab.stop(host)
        disk = host_lib(lab.name, OTHER[source]) / "shoal/volumes/.copies"
        for copy in (wrong := list(disk.glob("standby-*/*/old-a/balance"))):
            times = copy.stat()
            copy.write_text("511")
            os.utime(copy, ns=(times.st_atime_ns, times.st_mtime_ns))
        assert wrong
        for host in ("m1", *OTHER):
            lab.start(host)
        refreshed()
        writer.until(lambda: writer.problems() == "[]", "no problem")
        writer.ok("failover", "--force", "old")
        source = writer.running(OTHER[source])
        assert (writer.path(source) / "balance").read_text() == "256"

        writer.ok("backup", "old")
        listed = json.loads(writer.ok("backups", "--json", "old"))
        assert [snapshot["Files"] for snapshot in listed][-2:] == [-1, 3]
        writer.ok("restore", "--replace", "--snapshot", listed[-2]["ID"], "old")
        assert (writer.path(writer.running()) / "balance").read_text() == "256"
