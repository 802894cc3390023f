"""The settings of a daemon that takes dockerd's place on its host (docs/guides/migrating.md)."""

from pathlib import Path
from typing import Any, Final

from daemon.config import configfile
from daemon.config.errors import ConfigErrors
from worker.engine.runtime import scopes

KEY: Final = "replace-docker"
MARKER: Final = Path("/etc/shoal/replace-docker")
"""Written by `shoal install --replace-docker`. It is no key in a daemon.json, because installers overwrite those."""
DOCKER_CONFIG_FILE: Final = Path("/etc/docker/daemon.json")
BRIDGE: Final = "docker0"
CGROUP_PARENT: Final = "docker"
_OF_DOCKERD: Final = ("data-root", "exec-root", "pidfile")
"""They name dockerd's own files, whose format is another."""


def merge_docker_settings(own: dict[str, Any], refusals: ConfigErrors) -> tuple[dict[str, Any], list[str]]:
    """Shoal's own settings over those of dockerd's file and its defaults. Also returns those without effect."""
    theirs = configfile.read(DOCKER_CONFIG_FILE, required=False, refusals=refusals)
    ignored = [key for key in _OF_DOCKERD if theirs.pop(key, None) is not None]
    settings = theirs | own
    settings["bridge"] = settings.get("bridge") or BRIDGE
    if "cgroup-parent" not in settings and not any("cgroupdriver" in str(o) for o in settings.get("exec-opts", ())):
        if scopes.is_systemd_running() and scopes.has_cgroup_v2():
            settings["exec-opts"] = [*settings.get("exec-opts", ()), "native.cgroupdriver=systemd"]
        else:
            settings["cgroup-parent"] = CGROUP_PARENT
    return settings, [f"{key} in {DOCKER_CONFIG_FILE}: set it in /etc/shoal/daemon.json" for key in ignored]
