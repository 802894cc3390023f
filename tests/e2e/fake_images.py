"""Images under the names of well-known ones, with `fake_program.py` as their program.

`python -m tests.e2e.fake_images REGISTRY`, inside a lab's host, fills its registry.
"""

import gzip
import io
import json
import subprocess
import sys
import sysconfig
import tarfile
from pathlib import Path

from lab.image import Image, build, digest, push
from tests.integration.toolchains import libraries

PROGRAM = Path(__file__).with_name("fake_program.py")
IMAGES = {
    "library/traefik:v3.4": "traefik",
    "traefik/whoami:latest": "whoami",
    "portainer/agent:lts": "portainer-agent",
    "portainer/portainer-ce:lts": "portainer",
    "swarmpit/swarmpit:latest": "swarmpit",
    "swarmpit/agent:latest": "swarmpit-agent",
    "library/couchdb:2.3.0": "couchdb",
    "containrrr/shepherd:latest": "shepherd",
    "crazymax/swarm-cronjob:latest": "cronjob",
    "google/cadvisor:latest": "cadvisor",
    "stefanprodan/swarmprom-node-exporter:latest": "node-exporter",
    "stefanprodan/swarmprom-prometheus:latest": "prometheus",
    "stefanprodan/swarmprom-alertmanager:latest": "alertmanager",
    "stefanprodan/caddy:latest": "caddy",
    "grafana/grafana:latest": "grafana",
}


def _executable(member: tarfile.TarInfo) -> tarfile.TarInfo:
    member.mode = 0o755
    return member


def layer() -> bytes:
    """Busybox, this Python with the few modules that the program needs, and the program."""
    modules = subprocess.run([sys.executable, "-IS", PROGRAM, "--modules"], capture_output=True, text=True, check=True)
    home, version = Path(sysconfig.get_path("stdlib")), f"python3.{sys.version_info.minor}"
    python = Path(sys.base_prefix, "bin", version).resolve()
    files = {
        f"usr/local/lib/{version}/{path.relative_to(home)}": path for path in _with_byte_code(modules.stdout, home)
    }
    shared = [path for path in files.values() if path.suffix == ".so"]
    files |= libraries(python, *shared) | {
        "usr/local/bin/python3": python,
        "stand-in": PROGRAM,
        "usr/bin/curl": PROGRAM,
    }
    buffer = io.BytesIO(build().layer)
    with tarfile.open(fileobj=buffer, mode="a", format=tarfile.PAX_FORMAT, dereference=True) as tar:
        for place, path in files.items():
            tar.add(path, place.lstrip("/"), filter=_executable)
        names = b"hosts: files dns\n"
        member = tarfile.TarInfo("etc/nsswitch.conf")
        member.size = len(names)
        tar.addfile(member, io.BytesIO(names))
    return buffer.getvalue()


def _with_byte_code(listed: str, home: Path) -> list[Path]:
    """Without byte code, each container would compile what it imports."""
    sources = [Path(line) for line in listed.splitlines() if line.startswith(str(home))]
    compiled = [
        source.parent / "__pycache__" / f"{source.stem}.{sys.implementation.cache_tag}.pyc" for source in sources
    ]
    return [*sources, *(path for path in compiled if path.exists())]


def main(registry: str) -> None:
    content = layer()
    packed = gzip.compress(content, 1, mtime=0)
    document, known = json.loads(build().config), ""
    document["rootfs"]["diff_ids"] = [digest(content)]
    for name, program in IMAGES.items():
        document["config"] |= {"Cmd": None, "Entrypoint": ["/usr/local/bin/python3", "-IS", "/stand-in", program]}
        repository, _, tag = name.partition(":")
        push(registry, repository, Image(content, packed, json.dumps(document).encode()), tag, like=known)
        known = known or repository
    push(registry, "library/site", build("first"), "stable")


if __name__ == "__main__":
    main(sys.argv[1])
