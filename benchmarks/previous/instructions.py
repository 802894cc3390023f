"""Counts HAProxy's instructions for one request, with this checkout's configuration and with those of releases.

    .venv/bin/python -m benchmarks.previous.instructions 0.6.0 0.7.0

It needs valgrind. Unlike a time, the count hardly depends on the machine's load. The requests are plain HTTP for a
service with one version, with the access log on. TLS would add the same cost to each configuration.
"""

import argparse
import contextlib
import http.client
import http.server
import re
import socket
import socketserver
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator
from pathlib import Path

from lab.paths import HTTP_TOOLS, ROOT
from tests import releases

HOST = "shop.test"
REQUESTS = (200, 1200)
"""The difference between two runs leaves out HAProxy's start and its first connection."""
RENDER = f"""
import sys
from pathlib import Path
from api.types.httpproxy import HttpListeners
from worker.engine.networks.httpproxy import config
from worker.engine.networks.httpproxy.desired import Desired, Route

directory, fd, backend = Path(sys.argv[1]), int(sys.argv[2]), sys.argv[3]
desired = Desired(routes={{"{HOST}/": Route("web", False, None, True)}}, servers={{"web": {{"0" * 16: backend}}}})
files = config.render_files(
    desired, HttpListeners(), http_fds=[fd], https_fds=[], description="count", user=0, connections=100
)
for name, content in files.items():
    (directory / name).write_bytes(content)
"""


class _Backend(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello")


class _LogSink(socketserver.BaseRequestHandler):
    def handle(self) -> None:
        while self.request.recv(1 << 16):
            pass


@contextlib.contextmanager
def _serving(server: socketserver.BaseServer) -> Iterator[None]:
    with server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield
        finally:
            server.shutdown()


def _write_configuration(tree: Path, directory: Path, fd: int, backend: str) -> None:
    """Without the chroot, in which valgrind could not write its result."""
    render = [sys.executable, "-P", "-c", RENDER, str(directory), str(fd), backend]
    subprocess.run(render, env={"PYTHONPATH": str(tree)}, check=True)
    file = directory / "haproxy.cfg"
    text = re.sub(r"(?m)^  (chroot|uid|gid) .*\n", "", file.read_text())
    file.write_text(text.replace("unix@/", "unix@empty/"))


def _haproxy_command() -> list[str]:
    """As its launcher, which is a shell script that valgrind would count in its place."""
    libraries = sorted(HTTP_TOOLS.parent.glob("**/lib/*-linux-gnu"))
    loader = next(file for directory in libraries for file in directory.glob("ld-linux*.so.*"))
    return [str(loader), "--library-path", ":".join(map(str, libraries)), str(HTTP_TOOLS.parent / "usr/sbin/haproxy")]


def _count(tree: Path, backend: str, requests: int) -> int:
    with tempfile.TemporaryDirectory() as name, socket.create_server(("127.0.0.1", 0)) as listener:
        directory = Path(name)
        (directory / "empty").mkdir()
        _write_configuration(tree, directory, listener.fileno(), backend)
        # One thread, because valgrind would count the spinning of others that wait for a lock.
        command = ["taskset", "-c", "0", "valgrind", "--tool=callgrind", *_haproxy_command(), "-f", "haproxy.cfg"]
        with (
            _serving(socketserver.ThreadingUnixStreamServer(str(directory / "empty/log.sock"), _LogSink)),
            subprocess.Popen(command, cwd=directory, pass_fds=[listener.fileno()], stderr=subprocess.PIPE) as proxy,
        ):
            try:
                _send_requests(listener.getsockname()[1], requests)
            finally:
                proxy.terminate()
                report = proxy.communicate()[1].decode()
    found = re.search(r"Collected : (\d+)", report)
    if found is None:
        raise SystemExit(f"valgrind has printed no count:\n{report}")
    return int(found[1])


def _send_requests(port: int, count: int) -> None:
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=120)) as connection:
        for _ in range(count):
            connection.request("GET", "/", headers={"Host": HOST})
            if (body := connection.getresponse().read()) != b"hello":
                raise SystemExit(f"the proxy has responded with {body!r}")


def count_per_request(tree: Path) -> float:
    backend = http.server.ThreadingHTTPServer(("127.0.0.1", 0), _Backend)
    with _serving(backend):
        few, many = (_count(tree, f"127.0.0.1:{backend.server_port}", requests) for requests in REQUESTS)
    return (many - few) / (REQUESTS[1] - REQUESTS[0])


def main() -> None:
    known = {release.version: release for release in reversed(releases.RELEASES)}
    parser = argparse.ArgumentParser(description="HAProxy's instructions for one request, beside earlier releases.")
    parser.add_argument("versions", nargs="+", choices=known)
    versions = parser.parse_args().versions
    own = count_per_request(ROOT)
    print(f"this checkout: {own:.0f} instructions")
    for version in versions:
        with tempfile.TemporaryDirectory() as tree:
            releases.unpack(known[version], Path(tree))
            theirs = count_per_request(Path(tree))
        print(f"{version}: {theirs:.0f} instructions; this checkout needs {own / theirs:.3f} times as many")


if __name__ == "__main__":
    main()
