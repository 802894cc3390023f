"""A registry of packages for pip and npm: `python registry.py DIRECTORY`.

Version 1.0.0 of whatever lies in the directory: NAME.py for pip at /simple, NAME/ for npm at /npm. Below /private the
same is given only to those who log in.
"""

import base64
import http.server
import io
import json
import sys
import tarfile
import zipfile
from pathlib import Path

PACKAGES = Path(sys.argv[1])
LOGIN = "Basic " + base64.b64encode(b"builder:hardly-guessed").decode()


def wheel(name: str) -> bytes:
    info = f"{name}-1.0.0.dist-info"
    texts = {
        f"{name}.py": (PACKAGES / f"{name}.py").read_text(),
        f"{info}/METADATA": f"Metadata-Version: 2.1\nName: {name}\nVersion: 1.0.0\n",
        f"{info}/WHEEL": "Wheel-Version: 1.0\nGenerator: test\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
    }
    record = "".join(f"{path},,\n" for path in [*texts, f"{info}/RECORD"])
    output = io.BytesIO()
    with zipfile.ZipFile(output, "w") as archive:
        for path, text in {**texts, f"{info}/RECORD": record}.items():
            archive.writestr(path, text)
    return output.getvalue()


def tarball(name: str) -> bytes:
    output = io.BytesIO()
    with tarfile.open(fileobj=output, mode="w:gz") as archive:
        archive.add(PACKAGES / name, "package")
    return output.getvalue()


class Registry(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        path = self.path.strip("/").split("/")
        if path[0] == "private":
            if self.headers["Authorization"] != LOGIN:
                return self._answer(401, b"", "text/plain")
            path = path[1:]
        name = path[-1].split("-")[0]
        if not (PACKAGES / name).is_dir() and not (PACKAGES / f"{name}.py").exists():
            return self._answer(404, b"", "text/plain")
        if path[-1].endswith(".whl"):
            return self._answer(200, wheel(name), "application/zip")
        if path[-1].endswith(".tgz"):
            return self._answer(200, tarball(name), "application/gzip")
        if path[0] == "simple":
            file = f"{name}-1.0.0-py3-none-any.whl"
            return self._answer(200, f'<!DOCTYPE html><a href="{file}">{file}</a>'.encode(), "text/html")
        manifest = json.loads((PACKAGES / name / "package.json").read_text())
        manifest["dist"] = {"tarball": f"http://{self.headers['Host']}/npm/{name}/-/{name}-1.0.0.tgz"}
        about = {"name": name, "dist-tags": {"latest": "1.0.0"}, "versions": {"1.0.0": manifest}}
        return self._answer(200, json.dumps(about).encode(), "application/json")

    def _answer(self, status: int, body: bytes, kind: str) -> None:
        self.send_response(status)
        self.send_header("Content-Type", kind)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("Cache-Control", "max-age=3600")
        if status == 401:
            self.send_header("WWW-Authenticate", 'Basic realm="packages"')
        self.end_headers()
        self.wfile.write(body)


if __name__ == "__main__":
    http.server.ThreadingHTTPServer(("", 8000), Registry).serve_forever()
