"""Restarts the daemon after an update, for the package's scripts and for needrestart.

Automatic updates reach all managers on the same day, and nobody is there to unlock them. So a manager that was
unlocked is unlocked again. Its key is only in the memory of this process meanwhile.
"""

import argparse
import subprocess

from api.client.client import Client
from api.client.target import Target
from api.errors import ShoalError
from api.types.system import SystemInfo
from base.hostsocket import DEFAULT_HOST, DOCKER
from base.oldcode import replaced_files
from cli import output
from cli.swarm.common.retry import call_with_retries

UNIT = "shoald.service"


def main() -> int:
    parser = argparse.ArgumentParser(description="Restart shoald, and unlock it again if it is an unlocked manager.")
    parser.add_argument("--if-outdated", action="store_true", help="only if it runs code that was replaced")
    is_optional = parser.parse_args().if_outdated
    pid = int(subprocess.check_output(["systemctl", "show", "--value", "--property=MainPID", UNIT]))
    # needrestart also counts the containers' monitors, which no restart replaces.
    if is_optional and not replaced_files(pid):
        return 0
    key = ""
    try:
        if pid:  # a request would start a stopped daemon
            key = call_with_retries(_unlock_key)
    except ShoalError as error:
        output.warn(f"cannot find out whether shoald has an unlock key: {error.message}")
        if is_optional:
            output.warn("shoald keeps running its old code, because a restart might lock it")
            return 0
    status = subprocess.run(["deb-systemd-invoke", "restart", UNIT], stdout=subprocess.DEVNULL, check=False).returncode
    if key and status == 0:
        try:
            call_with_retries(lambda: _unlock_swarm(key))
        except ShoalError as error:
            output.warn(f"failed to unlock this manager: {error.message}. Run {DOCKER} swarm unlock")
    return status


def _unlock_key() -> str:
    with Client(Target(DEFAULT_HOST)) as client:
        if not client.get("/info", SystemInfo).swarm.control_available:
            return ""
        return client.get("/swarm/unlockkey", dict[str, str]).get("UnlockKey", "")


def _unlock_swarm(key: str) -> None:
    with Client(Target(DEFAULT_HOST)) as client:
        if client.get("/info", SystemInfo).swarm.local_node_state == "locked":
            client.request("POST", "/swarm/unlock", {"UnlockKey": key})
