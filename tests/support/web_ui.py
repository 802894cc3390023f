"""Shared by the tests of web ui."""

import contextlib
import subprocess
import sys
from collections.abc import AsyncIterator, Iterator

from tests.browser import Browser, Tab, serve_web_ui
from tests.integration.shoald import Api, running

HARM = "<img src=x onerror=window.harmed=1>"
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
if sys.argv[2] == "stop":
    body = {"Services": json.loads(ask("stacks/shop/plan-stop", {}))["Services"]}
print(ask(f"stacks/shop/{sys.argv[2]}", body))
"""
"""Its arguments are a link with a key, what to do with the stack shop, and a Compose file."""


def key_link(api: Api) -> str:
    """To the page that the daemon itself serves."""
    command = [sys.executable, "-m", "cli", "open", "--key", "-H", f"unix://{api.path}"]
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout.strip()


def create_service(api: Api, name: str, script: str, *, container=None, **spec) -> str:
    """It runs the script, and then sleeps. Returns its ID."""
    command = {"Image": "busybox", "Args": ["sh", "-c", f"{script}; exec sleep 1d"], "StopGracePeriod": 1}
    template = {"ContainerSpec": command | (container or {})} | spec.pop("TaskTemplate", {})
    return api.ok("POST", "/services/create", {"Name": name, "TaskTemplate": template, **spec})["ID"]


@contextlib.contextmanager
def swarm_of_one() -> Iterator[Api]:
    with running() as found:
        api = found.at("1.44")
        api.ok("POST", "/swarm/init", {"AdvertiseAddr": "127.0.0.1", "ListenAddr": "127.0.0.1"})
        api.ok("DELETE", "/swarm/site")  # otherwise every page warns that the site has no backup
        api.ok("POST", "/images/busybox/tag", repo="busybox", tag="1.35")
        yield api


@contextlib.asynccontextmanager
async def open_web_ui(api: Api, *flags: str, mounts: str = "") -> AsyncIterator[Tab]:
    """At 1280 by 800. No script may fail, and `HARM` must stay text."""
    async with Browser() as browser:
        with serve_web_ui(api.path, *flags, mounts=mounts) as link:
            tab = await browser.open(link, width=1280, height=800)
            yield tab
            assert await tab.run("window.harmed") is None
            assert not [text for text in tab.complaints if not text.startswith("Failed to load resource")]
