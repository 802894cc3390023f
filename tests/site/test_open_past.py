"""The examples' `open-past` against real PostgreSQL, without a swarm. A copy of the files stands for each snapshot."""

import re
import shutil
import subprocess
from datetime import UTC, datetime

import pytest

from lab.paths import ROOT
from tests.site import baseimages
from tests.support.waiting import until

pytestmark = [pytest.mark.root, pytest.mark.timeout(900)]
SETTINGS = "listen_addresses = ''\nwal_keep_size = 1GB\nfsync = off\nautovacuum = off\n"
ENVIRONMENT = {
    "PATH": "/usr/lib/postgresql/17/bin:/usr/bin:/bin",
    "PGDATA": "/srv/copy",
    "PGHOST": "/tmp",
    "PGDATABASE": "app",
    "PGPASSFILE": "/tmp/pgpass",
    "LIVE": "host=/srv",
    "LIVE_HOSTS": "/srv",
}


class Databases:
    """The live server and the copy have directories in /srv of the image's file system, and only Unix sockets."""

    def __init__(self, directory):
        self._root = baseimages.build_root(["postgresql-17"])
        self._directory = directory
        for name in ("srv", "tmp", "run/secrets"):
            (directory / name).mkdir(parents=True)
            (directory / name).chmod(0o777)
        (directory / "run/secrets/password").write_text("unused\n")
        shutil.copy(ROOT / "examples/shop/open-past", directory / "srv")

    def run(self, script, status=0):
        mounts = [word for name in ("srv", "tmp", "run") for word in ("--bind", self._directory / name, f"/{name}")]
        sandbox = ["bwrap", "--ro-bind", self._root, "/", *mounts, "--dev", "/dev", "--bind", "/dev/shm", "/dev/shm"]
        user = ["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups"]
        command = [*sandbox, "--chdir", "/srv", *user, "sh", "-ec", f"exec 2>&1; {script}"]
        result = subprocess.run(command, env=ENVIRONMENT, capture_output=True, text=True, check=False)
        print(f"$ {script}\n{result.stdout}")
        assert result.returncode == status, result.stdout + result.stderr
        return result.stdout

    def start(self):
        self.run("rm -f live/postmaster.pid; pg_ctl start -s -D live -l live.log -o '-k /srv'")

    def stop(self, mode="fast"):
        self.run(f"pg_ctl stop -s -D live -m {mode}")

    def write(self, *statements, database="app"):
        commands = " ".join(f'-c "{statement}"' for statement in statements)
        self.run(f'psql "$LIVE dbname={database}" -qo /dev/null -v ON_ERROR_STOP=1 {commands}')

    def order(self, count):
        self.write(*["INSERT INTO orders DEFAULT VALUES"] * count)

    def back_up(self, name):
        self.run(f"cp -a live {name}")

    def restore(self, name):
        self.stop()
        self.run(f"mv live replaced; cp -a {name} live")
        self.start()

    def open_past(self, arguments, *, status=0):
        return self.run(f"./open-past {arguments}", status)

    def new_copy(self, snapshot="snapshot"):
        self.run(f"pg_ctl stop -s -m immediate || true; rm -rf copy; cp -a {snapshot} copy; rm -f copy/postmaster.pid")

    def count_orders(self):
        return int(self.run("psql -Atc 'SELECT count(*) FROM orders'"))

    def wait_out_checkpoint(self):
        """PostgreSQL records its time in whole seconds."""
        second = datetime.now(UTC).replace(microsecond=0)
        until(lambda: datetime.now(UTC).replace(microsecond=0) > second, what="the next second")


def now():
    return f"'{datetime.now(UTC):%F %T.%f} UTC'"


def find_commit(listing, pattern):
    (time,) = re.findall(rf"^(\S+ \S+ UTC) +{pattern}$", listing, re.MULTILINE)
    return f"'{time}'"


@pytest.fixture
def db(tmp_path):
    """The snapshot has 3 orders, and the live database 10."""
    db = Databases(tmp_path)
    try:
        db.run(
            f'initdb --no-sync --auth=trust --wal-segsize=1 live >/dev/null; echo "{SETTINGS}" >>live/postgresql.conf'
        )
        db.start()
        db.write("CREATE DATABASE app", database="postgres")
        db.write("CREATE TABLE orders (id serial PRIMARY KEY, state text)", "CHECKPOINT")
        db.wait_out_checkpoint()
        db.order(3)
        db.back_up("snapshot")
        db.new_copy()
        db.order(4)
        db.write("SELECT pg_switch_wal()")
        db.order(3)
        yield db
    finally:
        db.run("for name in live copy; do pg_ctl stop -s -D $name -m immediate || true; done")


def test_the_list_has_each_mistake_and_the_copy_has_every_row_from_before_it(db):
    db.write("BEGIN", "SAVEPOINT inner_part", "DELETE FROM orders WHERE id <= 6", "COMMIT")
    db.order(1)
    db.write("UPDATE orders SET state = 'WRONG'")
    db.write("BEGIN", "DELETE FROM orders", "ROLLBACK")
    db.write("CREATE TABLE check_writes AS SELECT now(); DROP TABLE check_writes")
    listing = db.open_past("--list")
    assert len(listing.splitlines()) == 3
    delete, update = find_commit(listing, "6 +0 +orders"), find_commit(listing, "0 +5 +orders")
    assert delete.strip("'") not in db.open_past(f"--list {update}")
    db.order(2)
    db.write("DROP TABLE orders")
    drop = find_commit(db.open_past("--list"), r"0 +0 +\(drops.*")

    assert "has no commit at" in db.open_past(f"--before {now()}", status=1)
    for commit, orders in ((delete, 10), (update, 5), (drop, 7)):
        assert "just before the commit of" in db.open_past(f"--before {commit}")
        assert db.count_orders() == orders
        db.new_copy()


def test_a_time_that_a_restore_has_discarded_is_refused_until_the_replaced_files_are_back(db):
    moment = now()
    db.write("DELETE FROM orders")
    delete = find_commit(db.open_past("--list"), "10 +0 +orders")
    db.restore("snapshot")
    assert "does not reach" in db.open_past(moment, status=1)
    db.order(1)
    assert "is unknown" in db.open_past(moment, status=1)
    assert "has no commit at" in db.open_past(f"--before {delete}", status=1)
    assert "a restart, restore or failover" in db.open_past("--list")

    db.stop()
    db.run("rm -r live; mv replaced live")
    db.start()
    db.open_past(moment)
    assert db.count_orders() == 10


def test_a_time_after_a_restore_has_the_restored_state(db):
    db.restore("snapshot")
    moment = now()
    db.order(1)
    db.open_past(moment)
    assert db.count_orders() == 3


def test_a_snapshot_that_is_newer_than_the_restored_one_is_refused(db):
    db.back_up("newer")
    db.restore("snapshot")
    db.order(20)
    moment = now()
    db.order(1)
    db.new_copy("newer")
    assert "does not continue this snapshot" in db.open_past(moment, status=1)


def test_a_restore_of_a_stopped_database_is_noticed_although_its_start_writes_nothing(db):
    db.stop()
    db.back_up("stopped")
    db.start()
    db.wait_out_checkpoint()
    db.order(1)
    moment = now()
    db.restore("stopped")
    db.order(1)
    db.new_copy("stopped")
    refusal = db.open_past(moment, status=1)
    db.run(f"./{refusal.split('run: ')[1]}")
    assert db.count_orders() == 10


@pytest.mark.parametrize("mode", ["fast", "immediate"])
def test_restarts_and_crashes_before_and_after_the_time_do_no_harm(db, mode):
    db.stop(mode)
    db.start()
    db.order(1)
    moment = now()
    db.write("DELETE FROM orders")
    db.stop(mode)
    db.start()
    db.open_past(moment)
    assert db.count_orders() == 11


def test_the_snapshot_of_a_standby_is_opened_although_nothing_was_committed_since(db):
    db.run("pg_basebackup -h /srv -D standby --checkpoint=fast --no-sync --write-recovery-conf")
    db.wait_out_checkpoint()
    try:
        db.run("pg_ctl start -s -D standby -l standby.log -o '-k /srv -p 5433'")
        db.order(2)
        count = "psql -h /srv -p 5433 -Atc 'SELECT count(*) FROM orders'"
        until(lambda: int(db.run(count)) == 12, what="the standby")
        db.new_copy("standby")
    finally:
        db.run("pg_ctl stop -s -D standby -m immediate")
    moment = now()
    db.write("DELETE FROM orders")
    db.open_past(moment)
    assert db.count_orders() == 12


def test_a_promotion_is_followed_but_the_time_that_the_standby_missed_is_refused(db):
    db.back_up("standby")
    db.order(5)
    missed = now()
    db.run("touch standby/standby.signal")
    db.restore("standby")
    db.run("pg_ctl promote -s -D live")
    db.order(1)
    db.write("SELECT pg_switch_wal()")
    db.order(1)
    moment = now()
    db.write("DELETE FROM orders")
    assert "is unknown" in db.open_past(missed, status=1)
    db.open_past(moment)
    assert db.count_orders() == 12


def test_the_copy_is_open_only_if_it_has_the_database(db):
    before = now()
    db.write("DROP DATABASE app", database="postgres")
    after = now()
    db.write("CREATE TABLE later ()", database="postgres")
    db.open_past("--list")
    db.open_past(before)
    assert db.count_orders() == 10
    db.new_copy()
    assert "the database app is missing" in db.open_past(after, status=1)
    db.run("pg_ctl stop -s")
    assert "an earlier run has used this copy" in db.open_past(before, status=1)


def test_a_time_outside_the_snapshot_and_its_wal_is_refused(db):
    moment = now()
    db.order(1)
    db.back_up("later")
    db.order(1)
    db.new_copy("later")
    assert "the snapshot is newer" in db.open_past(moment, status=1)
    assert "the snapshot is newer" in db.open_past("'1 hour ago'", status=1)
    assert "is in the future" in db.open_past("tomorrow", status=1)
    db.new_copy()
    db.run("""rm live/pg_wal/$(psql "$LIVE" -Atc 'SELECT pg_walfile_name(pg_current_wal_lsn())')""")
    assert "a file is missing" in db.open_past(moment, status=1)
