"""The shop's background work: the migration, the worker, the nightly report and the check of the WAL."""

import argparse
import sys
import time
from pathlib import Path

import psycopg2
from database import transaction

# Each run records its position in the WAL. The oldest record that stays is from before the last nightly backup.
RECORD_WAL_POSITION = """
CREATE TABLE IF NOT EXISTS wal_positions (taken timestamptz NOT NULL, lsn pg_lsn NOT NULL);
INSERT INTO wal_positions VALUES (now(), pg_current_wal_lsn());
DELETE FROM wal_positions WHERE taken < (SELECT max(taken) FROM wal_positions WHERE taken < now() - interval '1 day');
"""
# A file's name begins with 8 digits for the timeline, which a recovery changes.
MEASURE_WAL = """
WITH span AS (
    SELECT min(lsn) - '0/0' AS first, max(lsn) - '0/0' AS last,
        pg_size_bytes(current_setting('wal_segment_size')) AS size
    FROM wal_positions
), missing AS (
    SELECT substr(pg_walfile_name('0/1'::pg_lsn + start), 9)
    FROM span, generate_series(first - first % size, last - 1, size) AS start
    EXCEPT SELECT substr(name, 9) FROM pg_ls_waldir()
)
SELECT div(100 * (last - first), pg_size_bytes(current_setting('wal_keep_size'))), (SELECT count(*) FROM missing)
FROM span
"""


def migrate() -> None:
    """Applies the new files of migrations/ in one transaction, so a failure leaves the schema as it was."""
    with transaction() as cursor:
        cursor.execute("CREATE TABLE IF NOT EXISTS migrations (name text PRIMARY KEY)")
        for path in sorted(Path(__file__).with_name("migrations").glob("*.sql")):
            cursor.execute("INSERT INTO migrations VALUES (%s) ON CONFLICT DO NOTHING", [path.name])
            if cursor.rowcount:
                print(f"applying {path.name}")
                cursor.execute(path.read_text())


def confirm_next_order() -> bool:
    """Returns False if no order waits. If the worker is stopped halfway, the order stays for the next one."""
    with transaction() as cursor:
        cursor.execute("SELECT id FROM orders WHERE state = 'new' ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED")
        order = cursor.fetchone()
        if order is None:
            return False
        cursor.execute("UPDATE orders SET state = 'confirmed' WHERE id = %s", order)
    print(f"confirmed order {order[0]}")
    return True


def work() -> None:
    while True:
        try:
            if not confirm_next_order():
                time.sleep(2)
        except psycopg2.OperationalError as error:
            print(f"the database is unavailable: {error}")
            time.sleep(5)


def report() -> None:
    with transaction() as cursor:
        cursor.execute("SELECT count(*) FROM orders WHERE created > now() - interval '1 day'")
        print(f"orders in the last 24 hours: {cursor.fetchone()[0]}")


def check_wal() -> None:
    """A mistake can be undone only while the database has all WAL since a backup. See docs/guides/past.md."""
    with transaction() as cursor:
        cursor.execute(RECORD_WAL_POSITION)
        cursor.execute(MEASURE_WAL)
        percent, missing = cursor.fetchone()
    print(f"the WAL of the last day takes {percent}% of wal_keep_size; missing files: {missing}")
    if percent >= 75 or missing:
        sys.exit(1)


if __name__ == "__main__":
    commands = {"migrate": migrate, "work": work, "report": report, "check-wal": check_wal}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("command", choices=commands)
    commands[parser.parse_args().command]()
