"""A browser without a screen, driven as a person would: look, click, type. It speaks Chromium's DevTools protocol."""

import asyncio
import base64
import contextlib
import itertools
import json
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import aiohttp

from lab.paths import ROOT, TOOLS
from tests.support.waiting import DEADLINE_S
from worker.engine.syscalls import netns

CHROMIUM = TOOLS / "chromium/chromium"
START_S, WAIT_S = 20.0, 20.0
FLAGS = (
    "--no-sandbox",  # root has none
    "--disable-gpu",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--no-first-run",
    "--no-proxy-server",
    "--remote-debugging-port=0",
)
TABS_MAX = 60
CLICKS_MAX = 50
KEYS = {"Enter": ("\r", 13), "Tab": ("", 9), "Escape": ("", 27)}


class Browser:
    """`async with Browser() as browser`. It knows no other hosts than this one, and those it is told of."""

    def __init__(self, *, beside: int = 0, hosts: Mapping[str, str] | None = None, trusted: str = "") -> None:
        """
        Args:
            beside: a process whose network it shall be in.
            hosts: names and their addresses there.
            trusted: the fingerprint of a key (SHA-256, base64) whose certificates are not complained of.
        """
        known = "".join(f"MAP {name} {address} , " for name, address in (hosts or {}).items())
        excluded = "".join(f" , EXCLUDE {host}" for host in ("localhost", "127.0.0.1", *(hosts or {}).values()))
        self._flags = [*FLAGS, f"--host-resolver-rules={known}MAP * ~NOTFOUND{excluded}"]
        self._flags += [f"--ignore-certificate-errors-spki-list={trusted}"] if trusted else []
        self._namespace = Path(f"/proc/{beside or os.getpid()}/ns/net")

    def _socket(self, address: tuple[Any, ...]) -> socket.socket:
        """To speak with the browser, wherever it is."""
        return netns.call(self._namespace, lambda: socket.socket(*address[:3]))

    async def __aenter__(self) -> Browser:
        self._profile = tempfile.mkdtemp(prefix="shoal-browser-")
        self._process = await asyncio.create_subprocess_exec(
            *("nsenter", f"--net={self._namespace}"),
            str(CHROMIUM),
            *self._flags,
            f"--user-data-dir={self._profile}",
            stdout=asyncio.subprocess.DEVNULL,
            stderr=asyncio.subprocess.PIPE,
        )
        self._client = aiohttp.ClientSession(connector=aiohttp.TCPConnector(socket_factory=self._socket))
        try:
            async with asyncio.timeout(START_S):
                self._address = await self._find_address()
        except BaseException:
            await self.__aexit__()
            raise
        return self

    async def _find_address(self) -> str:
        assert self._process.stderr is not None
        async for line in self._process.stderr:
            if found := re.search(rb"DevTools listening on ws://([^/]+)/", line):
                return found[1].decode()
        raise AssertionError("the browser ended as it began")

    async def __aexit__(self, *_: object) -> None:
        await self._client.close()
        if self._process.returncode is None:
            self._process.kill()
        await self._process.communicate()
        shutil.rmtree(self._profile, ignore_errors=True)

    async def open(self, url: str, *, width: int = 1200, height: int = 900, dark: bool = False) -> Tab:
        """A new tab, as large as this."""
        async with self._client.put(f"http://{self._address}/json/new?about:blank") as answer:
            target = await answer.json(content_type=None)
        tab = Tab(await self._client.ws_connect(target["webSocketDebuggerUrl"], max_msg_size=0))
        for domain in ("Page", "Runtime", "Log"):
            await tab.call(f"{domain}.enable")
        await tab.resize(width, height)
        scheme = {"name": "prefers-color-scheme", "value": "dark" if dark else "light"}
        await tab.call("Emulation.setEmulatedMedia", features=[scheme])
        await tab.call("Page.navigate", url=url)
        return tab


class LeftError(Exception):
    """The page was left, or loaded again, while its script ran."""


class Tab:
    """One page. What its scripts complain of is in `complaints`."""

    def __init__(self, socket: aiohttp.ClientWebSocketResponse) -> None:
        self._socket = socket
        self._ids = itertools.count(1)
        self.complaints: list[str] = []
        self.questions: list[str] = []
        """The kinds of the browser's own dialogs, such as `beforeunload`. Each is accepted."""

    async def call(self, method: str, **arguments: Any) -> dict[str, Any]:
        """A command of the protocol. One at a time."""
        number = next(self._ids)
        await self._socket.send_json({"id": number, "method": method, "params": arguments})
        async with asyncio.timeout(WAIT_S):
            while True:
                message = json.loads((await self._socket.receive()).data)
                if message.get("id") == number:
                    if "navigated" in message.get("error", {}).get("message", ""):
                        raise LeftError(method)
                    assert "error" not in message, f"{method}: {message['error']}"
                    return dict(message["result"])
                self._note(message)
                if message.get("method") == "Page.javascriptDialogOpening":  # the page's script waits for the answer
                    self.questions.append(message["params"]["type"])
                    answer = {"method": "Page.handleJavaScriptDialog", "params": {"accept": True}}
                    await self._socket.send_json({"id": next(self._ids), **answer})

    def _note(self, message: dict[str, Any]) -> None:
        event_params = message.get("params", {})
        if message.get("method") == "Runtime.exceptionThrown":
            details = event_params["exceptionDetails"]
            self.complaints.append(details.get("exception", {}).get("description", details["text"]))
        elif message.get("method") == "Log.entryAdded" and event_params["entry"]["level"] == "error":
            self.complaints.append(f"{event_params['entry']['text']} {event_params['entry'].get('url', '')}")
        # Chromium breaks off requests when links and addresses of its host change, as they do around containers.
        self.complaints = [complaint for complaint in self.complaints if "ERR_NETWORK_CHANGED" not in complaint]

    async def resize(self, width: int, height: int) -> None:
        await self.call(
            "Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=1, mobile=width < 600
        )

    async def run(self, script: str) -> Any:
        """The value of an expression."""
        found = await self.call("Runtime.evaluate", expression=script, awaitPromise=True, returnByValue=True)
        assert "exceptionDetails" not in found, found["exceptionDetails"]
        return found["result"].get("value")

    async def until(self, script: str, timeout_s: float = WAIT_S) -> Any:
        """Wait until an expression is true. Fails with what the page shows instead."""
        end = asyncio.get_running_loop().time() + timeout_s
        while True:
            with contextlib.suppress(LeftError):
                if value := await self.run(script):
                    return value
            if asyncio.get_running_loop().time() > end:
                text = await self.run("document.body?.innerText")
                raise AssertionError(f"never true: {script}\n{self.complaints}\n{text}")
            await asyncio.sleep(0.05)

    async def until_text(self, text: str, timeout_s: float = WAIT_S) -> None:
        """Wait until the page shows these words."""
        await self.until(f"document.body?.innerText.includes({json.dumps(text)})", timeout_s)

    async def until_in(self, selector: str, text: str, *, without: str = "\0") -> None:
        """Wait until an element shows this text."""
        shown = f"(document.querySelector({json.dumps(selector)})?.innerText ?? '')"
        await self.until(
            f"{shown}.includes({json.dumps(text)}) && !{shown}.includes({json.dumps(without)})", DEADLINE_S
        )

    async def go(self, place: str) -> None:
        """To a view of the web UI, once it has started."""
        await self.until_in("#link", "Live")
        await self.run(f"location.hash = {json.dumps(f'#/{place}')}")

    async def reload(self) -> None:
        await self.run("window.isOld = true; setTimeout(() => location.reload())")
        await self.until("!window.isOld")

    async def click(self, selector: str, text: str = "") -> None:
        """Click on the first element that shows this text, once it can be clicked and stays where it is. What appears
        above an element moves it, also between the look and the click. A click that misses is kept from the page,
        where it could follow another link, and is repeated."""
        found = f"""(async () => {{
            const all = [...document.querySelectorAll({json.dumps(selector)})];
            const shows = (each) => each.offsetParent && each.innerText.includes({json.dumps(text)});
            const one = all.find((each) => shows(each) && !each.disabled);
            if (!one) return null;
            one.scrollIntoView({{ block: "center", behavior: "instant" }});
            const before = one.getBoundingClientRect();
            await new Promise((go) => setTimeout(go, 50));
            const box = one.getBoundingClientRect();
            const [x, y] = [box.x + box.width / 2, box.y + box.height / 2];
            const still = before.x === box.x && before.y === box.y && one.contains(document.elementFromPoint(x, y));
            if (!still) return null;
            window.missed = true;
            window.checkClick = (event) => {{
                if (!window.missed) return;
                if (one.contains(event.target) && shows(one)) {{
                    window.missed = false;
                }} else {{
                    event.preventDefault();
                    event.stopImmediatePropagation();
                }}
            }};
            window.addEventListener("click", window.checkClick, true);
            return [x, y];
        }})()"""
        for _ in range(CLICKS_MAX):
            x, y = await self.until(found)
            for kind in ("mousePressed", "mouseReleased"):
                await self.call("Input.dispatchMouseEvent", type=kind, x=x, y=y, button="left", clickCount=1)
            if not await self.run('window.removeEventListener("click", window.checkClick, true); !!window.missed'):
                return
        raise AssertionError(f"no click has reached {selector} with the text {text!r}")

    async def type(self, text: str) -> None:
        """Into what has the focus."""
        await self.call("Input.insertText", text=text)

    async def press(self, key: str, *, shift: bool = False) -> None:
        text, code = KEYS[key]
        for kind in ("keyDown", "keyUp"):
            more: dict[str, Any] = {"text": text} if text and kind == "keyDown" else {}
            more["modifiers"] = 8 if shift else 0
            await self.call("Input.dispatchKeyEvent", type=kind, key=key, code=key, windowsVirtualKeyCode=code, **more)

    async def tab_to(self, name: str) -> None:
        """Press Tab until something of that name has the focus. Fails when it comes round without."""
        seen = []
        for _ in range(TABS_MAX):
            await self.press("Tab")
            label = "e.ariaLabel || e.labels?.[0]?.innerText || e.innerText || ''"
            seen.append(str(await self.run(f"((e) => e === document.body ? '' : {label})(document.activeElement)")))
            if name in seen[-1]:
                return
        raise AssertionError(f"the Tab key never reaches {name!r}, only {seen}")

    async def fill(self, selector: str, text: str) -> None:
        """Put other text into a field."""
        await self.click(selector)
        # Again as the text arrives: a page that sets the field's first value in between ends the selection.
        await self.run(f"""{{
            const field = document.querySelector({json.dumps(selector)});
            window.selectField = () => field.select();
            window.addEventListener("beforeinput", window.selectField, true);
            field.select();
        }}""")
        await self.type(text)
        await self.run('window.removeEventListener("beforeinput", window.selectField, true)')

    async def overview(self, path: Path, *, whole: bool = False) -> None:
        """A PNG file of what is seen, or of the whole page."""
        found = await self.call("Page.captureScreenshot", format="png", captureBeyondViewport=whole)
        path.write_bytes(base64.b64decode(found["data"]))


async def compute(tab: Tab) -> None:
    """On a page of the web UI that offers a terminal: in that."""
    await tab.click("button", "Open a terminal")
    await tab.until("document.querySelector('.screen')?.innerText.includes('#')")
    await tab.type("echo $((6 * 7)) is it")
    await tab.press("Enter")
    await tab.until("document.querySelector('.screen').innerText.includes('42 is it')")
    await tab.type("exit")
    await tab.press("Enter")
    await tab.until_text("the shell has exited")


@contextlib.contextmanager
def serve_web_ui(path: Path, *flags: str, mounts: str = "") -> Iterator[str]:
    """`shoal open` for a daemon's socket, for the length of a block: the link that it prints.

    `mounts`: a script that prepares a mount namespace for it.
    """
    command = [sys.executable, "-m", "cli", "open", "-H", f"unix://{path}", *flags]
    if mounts:
        command = ["unshare", "--mount", "sh", "-ec", f'{mounts}\nexec "$@"', "sh", *command]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, cwd=ROOT) as process:
        assert process.stdout is not None
        assert process.stderr is not None
        try:
            link = process.stdout.readline().strip()
            assert link, process.stderr.read()
            yield link
        finally:
            process.send_signal(signal.SIGINT)  # as Ctrl-C
            log = process.stderr.read()
        assert process.wait(DEADLINE_S) == 0, log
        assert "Traceback" not in log, log
