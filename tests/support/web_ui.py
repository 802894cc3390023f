"""Shared by the tests of web ui."""

from __future__ import annotations

import subprocess
import sys

from tests.integration.shoald import Api

VISIT = """
import json, sys, urllib.request as u
address, _, key = sys.argv[1].partition("#key=")
opener = u.build_opener(u.ProxyHandler({}), u.HTTPCookieProcessor())
def ask(path, data=None):
    head = {"X-Shoal-Page": "1", "Content-Type": "application/json"}
    return opener.open(u.Request(address + path, data, head), timeout=10).read()
ask("session", json.dumps({"Key": key}).encode())
print(ask("api/info").decode())
"""


def key_link(api: Api) -> str:
    """To the page that the daemon itself serves."""
    command = [sys.executable, "-m", "daemon.main", "open", "--key", "-H", f"unix://{api.path}"]
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout.strip()
