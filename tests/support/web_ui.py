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
CHANGE_STACK = """
import json, sys, urllib.error, urllib.request as u
address, _, key = sys.argv[1].partition("#key=")
opener = u.build_opener(u.ProxyHandler({}), u.HTTPCookieProcessor())
def ask(path, value):
    head = {"X-Shoal-Page": "1", "Content-Type": "application/json"}
    try:
        return opener.open(u.Request(address + path, json.dumps(value).encode(), head), timeout=60).read().decode()
    except urllib.error.HTTPError as error:
        return error.read().decode()
ask("session", {"Key": key})
body = {"File": sys.argv[3]}
if sys.argv[2] == "rollback":
    body = {"Confirmed": json.loads(ask("stacks/shop/rollback", {}))["Digest"]}
print(ask(f"stacks/shop/{sys.argv[2]}", body))
"""
"""Its arguments are a link with a key, what to do with the stack shop, and a Compose file."""


def key_link(api: Api) -> str:
    """To the page that the daemon itself serves."""
    command = [sys.executable, "-m", "cli", "open", "--key", "-H", f"unix://{api.path}"]
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout.strip()
