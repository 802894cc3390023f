"""Machines with nothing on them but a new Debian, and their way to the packages of Debian, PyPI and conda-forge."""

import fcntl
import os
import re
import select
import shutil
import socket
import socketserver
import subprocess
import threading
import zlib
from collections.abc import Iterator
from contextlib import contextmanager
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from urllib.parse import urlsplit

from lab.paths import ROOT, TOOLS
from tests.integration.systemd import Machine
from tests.releases import require_clone
from tests.support.conda import download_locked_python
from tests.support.waiting import DEADLINE_S

PLACE = TOOLS / "fresh"
KEYS = "/usr/share/keyrings/debian-archive-keyring.gpg"
PORT = 3128
CONDA_PATH = "/conda"
PYPI = ("pypi.org", "files.pythonhosted.org")
AUTHORITIES = Path("/etc/ssl/certs/ca-certificates.crt")


def mirror() -> str:
    """The URL of Debian that this machine's apt uses."""
    files = [Path("/etc/apt/sources.list"), *Path("/etc/apt/sources.list.d").glob("*")]
    text = "\n".join(path.read_text() for path in files if path.exists())
    found = re.search(r"https?://[^ \n]+/debian/?(?=\s)", text)
    assert found is not None, "no Debian mirror among this machine's apt sources"
    return found[0]


def system(release: str, *options: str) -> Path:
    """The root file system of a release, with its important packages. Made once. `options`: for mmdebstrap."""
    place = PLACE / (f"{release}-{zlib.crc32(repr(options).encode()):08x}" if options else release)
    PLACE.mkdir(parents=True, exist_ok=True)
    with (PLACE / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # another job may need the same release
        if place.exists():
            return place
        fetch = ["apt-get", "download", "-q", "-o", "APT::Sandbox::User=root", "mmdebstrap"]
        subprocess.run(fetch, cwd=PLACE, check=True)
        (package,) = PLACE.glob("mmdebstrap_*.deb")
        subprocess.run(["dpkg-deb", "-x", package, PLACE], check=True)
        package.unlink()
        unfinished = PLACE / f"{release}.new"
        shutil.rmtree(unfinished, ignore_errors=True)
        make: list[str | Path] = [PLACE / "usr/bin/mmdebstrap", "--mode=root", "--variant=important"]
        make += [f"--keyring={KEYS}", *options]
        make += ["--aptopt=APT::Sandbox::User root", "--dpkgopt=force-unsafe-io", release, unfinished, mirror()]
        subprocess.run(["unshare", "--mount", "--uts", *make], check=True)
        unfinished.rename(place)
    return place


@contextmanager
def machine(disk: Path, release: str, name: str) -> Iterator[Machine]:
    """A new Debian that runs, with a clone of the project in /opt/shoal."""
    require_clone()
    clone = disk / "up/opt/shoal"
    clone.mkdir(parents=True)
    files = subprocess.run(["git", "ls-files", "-z"], cwd=ROOT, capture_output=True, check=True).stdout
    there = b"\0".join(path for path in files.split(b"\0") if path and (ROOT / os.fsdecode(path)).exists())
    packed = subprocess.run(
        ["tar", "c", "--null", "-T", "-"], cwd=ROOT, input=there, capture_output=True, check=True
    ).stdout
    subprocess.run(["tar", "x", "--no-same-owner"], cwd=clone, input=packed, check=True)
    with running(disk, system(release), name) as found:
        yield found


@contextmanager
def running(disk: Path, root: Path, name: str, *, all_services: bool = False) -> Iterator[Machine]:
    """A machine of the root file system `root` that reaches the package sources, until its first reboot."""
    etc = disk / "up/etc"
    (etc / "apt/apt.conf.d").mkdir(parents=True, exist_ok=True)
    (etc / "hostname").write_text(f"{name}\n")
    (etc / "apt/apt.conf.d/relay").write_text(
        f'Acquire::http::Proxy "http://127.0.0.1:{PORT}"; Acquire::http::Pipeline-Depth "0";\n'
    )
    shutil.copy(AUTHORITIES, etc / "relay.crt")
    (etc / "pip.conf").write_text(f"[global]\nproxy = http://127.0.0.1:{PORT}\ncert = /etc/relay.crt\n")
    (etc / "conda").mkdir(exist_ok=True)
    (etc / "conda/.condarc").write_text(f"channel_alias: http://127.0.0.1:{PORT}{CONDA_PATH}\n")
    found = Machine(disk, root, name, all_services=all_services)
    try:
        found.power_on()
        with relay(found):
            yield found
    finally:
        found.power_off()


def connect(left: Machine, right: Machine) -> None:
    """A cable between two machines, which are 10.0.0.1 and 10.0.0.2 by it."""
    spaces = [f"/proc/{host.first}/ns/net" for host in (left, right)]
    link = ["ip", "link", "add", "eth0", "netns", spaces[0], "type", "veth", "peer", "name", "eth0", "netns", spaces[1]]
    subprocess.run(link, check=True)
    for number, machine in enumerate((left, right), 1):
        machine.run("ip", "addr", "add", f"10.0.0.{number}/24", "dev", "eth0")
        machine.run("ip", "link", "set", "eth0", "up")


class _Relay(BaseHTTPRequestHandler):
    """A proxy to Debian's mirror and to PyPI, and a mirror of the locked Python. Other hosts are refused."""

    def do_CONNECT(self) -> None:
        host, _, port = self.path.partition(":")
        if host not in PYPI:
            return self.send_error(403)
        with socket.create_connection((host, int(port))) as far:
            self.send_response(200)
            self.end_headers()
            ways = {self.connection: far, far: self.connection}
            while True:
                for ready in select.select(list(ways), [], [])[0]:
                    if not (data := ready.recv(1 << 16)):
                        return None
                    ways[ready].sendall(data)

    def do_GET(self) -> None:
        if self.path.startswith(f"{CONDA_PATH}/"):
            return self._send_locked_file(self.path.removeprefix(f"{CONDA_PATH}/"))
        asked = urlsplit(self.path)
        if asked.hostname is None or asked.hostname != urlsplit(mirror()).hostname:
            return self.send_error(403)
        far = HTTPConnection(asked.hostname, asked.port or 80, timeout=DEADLINE_S)
        passed = {name: value for name, value in self.headers.items() if name in ("Host", "Range", "If-Modified-Since")}
        far.request("GET", asked.path, headers=passed)
        answer = far.getresponse()
        self.send_response(answer.status, answer.reason)
        for name in ("Content-Length", "Content-Range", "Last-Modified"):
            if value := answer.headers.get(name):
                self.send_header(name, value)
        self.end_headers()
        shutil.copyfileobj(answer, self.wfile)
        return far.close()

    def _send_locked_file(self, path: str) -> None:
        directory = download_locked_python()
        if path not in {str(file.relative_to(directory)) for file in directory.rglob("*.conda")}:
            return self.send_error(404)
        content = (directory / path).read_bytes()
        self.send_response(200)
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)
        return None

    def log_message(self, format: str, *arguments: object) -> None:
        pass


class _Server(socketserver.ThreadingTCPServer):
    daemon_threads = True


@contextmanager
def relay(inside: Machine) -> Iterator[None]:
    """The proxy answers on the machine's loopback, and asks from here: the machine itself has no way out."""
    server = _Server(("127.0.0.1", PORT), _Relay, bind_and_activate=False)
    server.socket.close()

    def open_there() -> None:  # a thread may be in a network of its own
        with open(f"/proc/{inside.first}/ns/net") as space:
            os.setns(space.fileno(), os.CLONE_NEWNET)
        server.socket = socket.create_server(("127.0.0.1", PORT))

    opening = threading.Thread(target=open_there)
    opening.start()
    opening.join()
    serving = threading.Thread(target=server.serve_forever)
    serving.start()
    try:
        yield
    finally:
        server.shutdown()
        serving.join()
        server.server_close()
