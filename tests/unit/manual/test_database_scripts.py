"""The decisions in the examples' database scripts, with stand-ins for the programs that they call.

tests/site runs the same scripts with PostgreSQL and Patroni.
"""

import os
import subprocess

import pytest
import yaml

from lab.paths import ROOT

EXAMPLE = ROOT / "examples/postgres-ha"


@pytest.fixture
def run(tmp_path):
    """Runs a script with its files in `tmp_path`. Each keyword is a program, and the shell code in its place."""
    for name in ("bin", "tmp", "dev/shm", "run/secrets", "data"):
        (tmp_path / name).mkdir(parents=True)
    for name in ("admin_password", "app_password", "password"):
        (tmp_path / "run/secrets" / name).write_text("secret\n")

    def run(script, *arguments, **programs):
        programs["is-disk-full"] = (EXAMPLE / "bin/is-disk-full").read_text()
        for name, code in programs.items():
            (tmp_path / "bin" / name).write_text(f"#!/bin/sh\n{code}\n")
            (tmp_path / "bin" / name).chmod(0o755)
        text = (EXAMPLE / script).read_text()
        for directory in ("/tmp/", "/dev/shm/", "/run/secrets/"):
            text = text.replace(directory, f"{tmp_path}{directory}")
        environment = {"PATH": f"{tmp_path}/bin:{os.defpath}", "PGHOST": "/unused", "PGDATA": f"{tmp_path}/data"}
        environment |= {"PGPASSFILE": f"{tmp_path}/pgpass", "TZ": "UTC"}
        command = ["sh", "-c", text, script, *arguments]
        return subprocess.run(command, env=environment, cwd=tmp_path, capture_output=True, text=True, check=False)

    return run


def test_no_setting_keeps_the_synchronous_standby_from_taking_over():
    patroni = yaml.safe_load((EXAMPLE / "patroni.yml").read_text())
    settings = patroni["bootstrap"]["dcs"]
    assert settings["maximum_lag_on_failover"] >= 1 << 40
    assert settings["primary_start_timeout"] == 0
    assert patroni["postgresql"]["parameters"]["restart_after_crash"] == "off"
    # Without these, the settings above would promote a member that lacks acknowledged writes.
    assert settings["synchronous_mode"] is settings["synchronous_mode_strict"] is True


@pytest.mark.parametrize("server", ["etcd-1", "etcd-3"])
def test_a_member_waits_for_any_member_of_etcd_and_publishes_the_address_that_reaches_it(run, tmp_path, server):
    programs = {
        "hostname": "echo db-2",
        # curl also prints an address if the request fails.
        "curl": f'[ -e started ] && case "$*" in *//{server}:*) printf 10.0.1.5; exit;; esac; printf 10.9.0.2; exit 22',
        "sleep": "touch started",
        "rm": "",
        "etcdctl": 'echo "$@" >request; exit 1',
        "patroni": 'echo "$PATRONI_RESTAPI_CONNECT_ADDRESS $PATRONI_POSTGRESQL_CONNECT_ADDRESS"',
    }
    assert run("bin/start-patroni", **programs).stdout == "waiting for etcd\n10.0.1.5:8008 db-2:5432\n"
    assert (tmp_path / "request").read_text().endswith(" del /service/db/members/db-2\n")


def test_a_primary_hands_over_once_each_time_that_its_disk_fills(run):
    def hands_over(free_kb, *, is_primary=True, is_accepted=True):
        curl = f"""case "$*" in
            */primary) exit {0 if is_primary else 22};;
            */switchover) echo switchover; exit {0 if is_accepted else 22};;
        esac"""
        return "switchover" in run("bin/hand-over-if-full", df=f"echo Avail; echo ' {free_kb}'", curl=curl).stdout

    assert not hands_over(100_000)
    assert not hands_over(0, is_primary=False)
    assert hands_over(0, is_accepted=False)
    assert hands_over(0)
    assert not hands_over(0)
    assert not hands_over(100_000)
    assert hands_over(0)


@pytest.mark.parametrize(
    ("free_kb", "argument", "expected"),
    [
        (16_384, "-D", ["left", "rewound"]),
        (16_383, "-D", ["left", "freed", "ended the task"]),
        (0, "--help", ["rewound"]),
    ],
)
def test_a_rewind_does_not_begin_on_a_full_disk(run, tmp_path, free_kb, argument, expected):
    (tmp_path / "free").write_text(f"{free_kb}\n")
    programs = {
        "df": "echo Avail; cat free",
        "sleep": "echo freed; echo 100000 >free",
        "pkill": "echo ended the task",
        "pg_rewind": "echo rewound",
        "leave-before-repair": "echo left",
    }
    assert run("bin/rewind-member", argument, **programs).stdout.splitlines() == expected


@pytest.mark.parametrize(
    ("free_kb", "expected"),
    [
        (16_384, "this member has not joined the cluster yet\n"),
        (16_383, "the disk is full, and this member has not joined the cluster yet\n"),
    ],
)
def test_the_health_check_names_a_full_disk_and_no_error_of_psql(run, free_kb, expected):
    programs = {
        "curl": 'case "$*" in */liveness) exit 0;; *) exit 22;; esac',
        "psql": "echo 'psql: error: connection to server failed' >&2; exit 2",
        "df": f"echo Avail; echo {free_kb}",
        "hand-over-if-full": "",
    }
    result = run("bin/check-patroni", **programs)
    assert (result.returncode, result.stdout, result.stderr) == (1, expected, "")


def test_a_standby_is_not_restarted_because_its_primary_keeps_crashing(run, tmp_path):
    def is_healthy(primary_started):
        curl = f"""case "$*" in
            */liveness) exit 0;;
            *db-2:8008/primary) echo '{{"state": "running", "postmaster_start_time": "{primary_started}"}}';;
            *) exit 22;;
        esac"""
        programs = {"curl": curl, "psql": "", "df": "echo 100000", "hand-over-if-full": ""}
        return not run("bin/check-patroni", **programs).returncode

    (tmp_path / "tmp/joined").touch()
    assert is_healthy("14:00:00")
    assert is_healthy("14:00:07")
    assert not is_healthy("14:00:07")
    assert is_healthy("14:00:20")


def test_the_service_for_writes_is_healthy_only_if_its_commit_succeeds(run):
    services = yaml.safe_load((EXAMPLE / "compose.yaml").read_text())["services"]
    _, script = services["writes"]["healthcheck"]["test"]
    assert run(f"bin/{script}", psql="exit 2").returncode
    passed = run(f"bin/{script}", psql='echo "$@"')
    assert not passed.returncode
    guide = (ROOT / "docs/guides/postgres-ha.md").read_text()
    assert passed.stdout[passed.stdout.index("host=") :] in guide


@pytest.mark.parametrize(
    ("psql", "passes"),
    [("echo 74 0", True), ("echo 75 0", False), ("echo 0 1", False), ("exit 2", False), ("true", False)],
)
def test_the_job_for_the_wal_fails_if_a_file_is_missing_or_before_a_day_no_longer_fits(run, psql, passes):
    assert (run("bin/check-wal", psql=psql).returncode == 0) == passes


@pytest.mark.parametrize(
    ("arguments", "told"),
    [(["tomorrow"], "is in the future"), (["--before"], "usage"), (["yesterday"], "same image and mount")],
)
def test_a_copy_stays_unused_after_a_wrong_time_or_mount(run, tmp_path, arguments, told):
    result = run("open-past", *arguments, pg_isready="exit 1")
    assert result.returncode
    assert told in result.stderr
    assert not list((tmp_path / "data").iterdir())


def test_both_examples_open_a_copy_alike_and_never_mount_the_live_volume():
    assert (ROOT / "examples/shop/open-past").read_text() == (EXAMPLE / "open-past").read_text()
    for example in (EXAMPLE, ROOT / "examples/shop"):
        past, live = (yaml.safe_load((example / name).read_text()) for name in ("past.yaml", "compose.yaml"))
        assert past["volumes"] == {"db-past": {"external": True}}
        # It joins the live network, where the name of a live service would also lead the app to the copy.
        assert past["services"].keys().isdisjoint(live["services"])
        copy, db = past["services"]["copy"], live["services"]["db"]
        assert (copy.get("image"), copy.get("build")) == (db.get("image"), db.get("build"))
        assert [mount.split(":")[1] for mount in copy["volumes"]] == [mount.split(":")[1] for mount in db["volumes"]]
