"""A healthy update with `shoal deploy`, by each version's own client, on a swarm of one node."""

import json
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from benchmarks.beside import compose_environment
from benchmarks.growth import Swarm
from lab.paths import LabError

ROUTE = {"shoal.http.host": "app.example.com", "shoal.http.port": "80", "shoal.http.tls": "internal"}
SHAPES: dict[str, dict[str, object]] = {"route": {"deploy": {"labels": ROUTE}}, "port": {"ports": ["8080:80"]}}
SERVER = ["sh", "-c", "echo ok > /index.html && exec httpd -f"]


def update(files: Path, site: Swarm, program: Sequence[str], turn: int) -> dict[str, float]:
    """Returns seconds by row, until the command ends. The server listens at once, and has no health check."""
    client = program or [str(Path(sys.executable).with_name("shoal"))]
    seconds = {}
    for name, shape in SHAPES.items():
        directory = files / site.lab.name / name
        directory.mkdir(parents=True, exist_ok=True)
        web = {"image": site.image, "command": SERVER, "stop_signal": "KILL", "environment": {"TURN": str(turn)}}
        (directory / "compose.yaml").write_text(json.dumps({"services": {"web": web | shape}}))
        environment = compose_environment(site.lab, directory)
        began = time.perf_counter()
        result = subprocess.run(
            [*client, "deploy", name], cwd=directory, env=environment, capture_output=True, text=True, check=False
        )
        seconds[f"shoal deploy of a service with a {name}"] = time.perf_counter() - began
        if result.returncode:
            raise LabError(result.stdout + result.stderr)
    return seconds
