"""The site's web app, run by gunicorn. `POST /rows/N` responds 201 after row N is committed, and never retries."""

import os
import socket
from collections import deque
from pathlib import Path

import psycopg2

VERSION = os.environ["VERSION"]
if VERSION == "broken":
    raise RuntimeError("this version cannot start")
PASSWORD = Path("/run/secrets/password").read_text()
pool = deque()


def connection():
    try:
        return pool.popleft()
    except IndexError:
        opened = psycopg2.connect(
            host="db", dbname="postgres", user="site", password=PASSWORD, connect_timeout=5, tcp_user_timeout=30_000
        )
        opened.autocommit = True
        return opened


def insert(row):
    database = connection()
    with database.cursor() as cursor:
        cursor.execute("INSERT INTO entries VALUES (%s)", (row,))
    pool.append(database)


def application(request, start_response):
    status, body = "200 OK", f"{socket.gethostname()} {VERSION}"
    if request["REQUEST_METHOD"] == "POST":
        try:
            insert(int(request["PATH_INFO"].removeprefix("/rows/")))
            status = "201 Created"
        except psycopg2.Error as error:
            pool.clear()  # the other connections lead to the same server
            status, body = "503 Service Unavailable", str(error)
    start_response(status, [("Content-Type", "text/plain"), ("Content-Length", str(len(body.encode())))])
    return [body.encode()]
