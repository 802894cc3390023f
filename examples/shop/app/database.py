"""The connection to PostgreSQL."""

from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import psycopg2

# With the last three settings, a connection notices within seconds that the database's host has died.
SETTINGS = "host=db user=postgres connect_timeout=3 tcp_user_timeout=8000 keepalives_idle=4 keepalives_interval=2"


@contextmanager
def transaction() -> Iterator[psycopg2.extensions.cursor]:
    """Commits at the end of the block. Each one has a new connection, so the app outlasts a restart of the database."""
    password = Path("/run/secrets/db_password").read_text().rstrip("\n")
    with closing(psycopg2.connect(SETTINGS, password=password)) as connection, connection:
        yield connection.cursor()
