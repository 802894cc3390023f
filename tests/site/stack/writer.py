"""Writes rows to the database of examples/postgres-ha, and notes each acknowledged one in a file in /acknowledged."""

import contextlib
import sys
import time
import uuid
from pathlib import Path

import psycopg2

with Path(f"/acknowledged/{uuid.uuid4()}").open("w", buffering=1) as notes:
    while True:
        try:
            with contextlib.closing(psycopg2.connect(sys.argv[1])) as connection:
                connection.autocommit = True
                while True:
                    row = uuid.uuid4().hex
                    connection.cursor().execute("INSERT INTO entries VALUES (%s)", [row])
                    notes.write(f"{row} {time.time()}\n")
                    time.sleep(0.2)
        except psycopg2.Error as error:
            print(error, flush=True)
            time.sleep(1)
