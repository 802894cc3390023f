"""For how long visitors get errors from a version whose first page gives 500, on a swarm of one node.

Each shape is a stack of its own. The stacks are deployed at the same time, because the deployments mostly wait.
"""

import json
import subprocess
import sys
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from benchmarks.beside import compose_environment
from benchmarks.growth import Swarm
from benchmarks.peers.observer import get, network_of
from lab.paths import LabError
from lab.wait import until

PAUSE_S: Final = 0.2
"""Between a visitor's requests."""
STAGGER_S: Final = 2.0
"""Between two deployments, so that their clients do not compete for the CPU."""
APP: Final = r"""
mkdir -p /www/cgi-bin && cd /www && echo ok >health
printf '#!/bin/sh\nprintf "HTTP/1.0 $$STATUS x\\r\\nContent-Length: 2\\r\\n\\r\\nok"\n' >cgi-bin/index.cgi
chmod +x cgi-bin/index.cgi && exec httpd -f
"""
FRONT: Final = r"""
mkdir -p /www/cgi-bin && cd /www && cat >cgi-bin/index.cgi <<'END'
#!/bin/sh
status=$$(wget -S -O/dev/null http://app/ 2>&1 | awk '/^  HTTP/ {print $$2; exit}')
printf "HTTP/1.0 $${status:-502} x\r\nContent-Length: 2\r\n\r\nok"
END
chmod +x cgi-bin/index.cgi && exec httpd -f
"""
"""It stands for nginx: it passes the app's status on, and gives 502 without a connection."""
CHECK: Final = {"test": ["CMD", "wget", "-qO/dev/null", "http://127.0.0.1/health"], "interval": "30s"}


class Shape(NamedTuple):
    name: str
    order: str
    has_front: bool = False
    has_check: bool = False


SHAPES: Final = (
    Shape("start-first", "start-first"),
    Shape("start-first, checked", "start-first", has_check=True),
    Shape("stop-first", "stop-first"),
    Shape("stop-first, checked", "stop-first", has_check=True),
    Shape("behind a proxy", "stop-first", has_front=True),
    Shape("behind a proxy, checked", "stop-first", has_front=True, has_check=True),
)


def errors(files: Path, site: Swarm, program: Sequence[str]) -> dict[str, float]:
    """Returns by row the seconds from the first failed request to the last."""
    client = program or [str(Path(sys.executable).with_name("shoal"))]
    with ThreadPoolExecutor(len(SHAPES)) as pool:
        seconds = pool.map(partial(_measure, files, site, client), range(len(SHAPES)))
        return {f"errors of a broken version: {shape.name}": one for shape, one in zip(SHAPES, seconds, strict=True)}


def _measure(files: Path, site: Swarm, client: Sequence[str], number: int) -> float:
    time.sleep(number * STAGGER_S)
    stack = f"broken{number}"
    directory = files / site.lab.name / stack
    directory.mkdir(parents=True, exist_ok=True)
    environment = compose_environment(site.lab, directory)
    visit = partial(get, network_of(site.lab, "switch"), site.lab.host("m1").address, 80, host=f"{stack}.test")

    def deploy(status: int) -> subprocess.CompletedProcess[str]:
        services = _make_services(SHAPES[number], site.image, f"{stack}.test", status)
        (directory / "compose.yaml").write_text(json.dumps({"services": services}))
        command = [*client, "deploy", stack]
        return subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True, check=False)

    if (result := deploy(200)).returncode:
        raise LabError(result.stdout + result.stderr)
    until(visit, timeout_s=60, what=f"the page of {stack}")
    failed_at = []
    with ThreadPoolExecutor(1) as pool:
        deployment = pool.submit(deploy, 500)
        while not deployment.done():
            if visit() is None:
                failed_at.append(time.monotonic())
            time.sleep(PAUSE_S)
    result = deployment.result()
    if not result.returncode or visit() is None:
        raise LabError(f"the broken version of {stack} was not rolled back:\n{result.stdout}{result.stderr}")
    return failed_at[-1] - failed_at[0] + PAUSE_S if failed_at else 0.0


def _make_services(shape: Shape, image: str, host: str, status: int) -> dict[str, object]:
    route = {"labels": {"shoal.http.host": host, "shoal.http.port": "80", "shoal.http.tls": "off"}}
    common = {"image": image, "stop_signal": "KILL"}
    settings: dict[str, object] = {"update_config": {"order": shape.order, "failure_action": "rollback"}}
    app = {**common, "command": ["sh", "-c", APP], "environment": {"STATUS": str(status)}, "deploy": settings}
    if shape.has_check:
        app["healthcheck"] = CHECK
    if shape.has_front:
        return {"app": app, "front": {**common, "command": ["sh", "-c", FRONT], "deploy": route}}
    settings.update(route)
    return {"app": app}
