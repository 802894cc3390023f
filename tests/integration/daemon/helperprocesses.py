"""Uses the helper processes of containers and networks, for the tests of other installations and Pythons."""

import os
import subprocess
import sys
from pathlib import Path

from base.chrooted import LATE_IMPORT
from daemon import VERSION
from tests.support.doctor import inside
from tests.support.waiting import until
from tests.support.web_ui import VISIT, key_link

PAGE_FLAGS = ("--ui", "127.0.0.1:9400", "--metrics-addr", "127.0.0.1:9323")
ECHO = "import socket; assert b'QUIT' in socket.create_connection(('127.0.0.1', 8080), 2).recv(99)"
"""The task returns what it gets, which starts with the signature of the PROXY protocol."""


def run(*command: str | Path, **environment: str) -> str:
    done = subprocess.run(command, env=os.environ | environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
    return done.stdout


def use_helper_processes(api, shoal, directory):
    """The zygote and monitors, nftables, DNS, the proxy, the web UI and metrics. `api`: a manager with `PAGE_FLAGS`."""
    doctor = [*inside(api), f"--wd={directory}", *shoal, "doctor", "-H", f"unix://{api.path}"]
    findings = run(*doctor)
    assert "ok       containers: " in findings
    assert f"daemon: shoald {VERSION} responds" in findings, "its own version, not the Docker release of its API"
    api.ok("POST", "/containers/" + api.run("victim") + "/kill")
    assert "ServerVersion" in run(*inside(api), sys.executable, "-c", VISIT, key_link(api))
    assert "shoal_" in run(*inside(api), "curl", "-sf", "--noproxy", "*", "http://127.0.0.1:9323/metrics")

    container = {
        "Image": api.ok("GET", "/images/busybox/json")["Id"],
        "Command": ["nc", "-ll", "-p", "80", "-e", "cat"],
    }
    ports = {"Ports": [{"TargetPort": 80, "PublishedPort": 8080}]}
    spec = {"Name": "web", "TaskTemplate": {"ContainerSpec": container}, "EndpointSpec": ports}
    api.ok("POST", "/services/create", spec | {"Labels": {"shoal.mesh": "proxy"}})
    echo = [*inside(api), sys.executable, "-c", ECHO]
    until(lambda: subprocess.run(echo, capture_output=True).returncode == 0, what="the proxy's header")
    log = (api.path.parent / "log").read_text()
    assert [line for line in log.splitlines() if LATE_IMPORT in line or "DeprecationWarning" in line] == []
