"""Shared by the tests of plugin config."""

import json
from typing import Any

from worker.engine.plugins.config import PluginConfig, parse

LEAST = {"entrypoint": ["/run"], "interface": {"types": ["docker.volumedriver/1.0"], "socket": "p.sock"}}
IN_THE_WILD = {
    "description": "sshFS plugin for Docker",
    "documentation": "https://docs.docker.com/engine/extend/plugins/",
    "entrypoint": ["/docker-volume-sshfs"],
    "env": [{"name": "DEBUG", "settable": ["value"], "value": "0"}, {"name": "EMPTY", "value": None}],
    "interface": {"socket": "sshfs.sock", "types": ["docker.volumedriver/1.0"]},
    "linux": {"capabilities": ["CAP_SYS_ADMIN"], "devices": [{"name": "fuse", "path": "/dev/fuse"}]},
    "mounts": [
        {"destination": "/mnt/state", "options": ["rbind"], "name": "state", "source": "/var/lib/docker/plugins/",
         "settable": ["source"], "type": "bind"},
        {"destination": "/root/.ssh", "options": ["rbind"], "name": "sshkey", "source": "", "settable": ["source"],
         "type": "bind"},
    ],
    "network": {"type": "host"},
    "propagatedmount": "/mnt/volumes",
    "args": {"name": "args", "settable": ["value"], "value": None},
    "somethingnew": {"of": "later"},
}  # fmt: skip


def read(document: dict[str, Any], **changes: Any) -> PluginConfig:
    return parse(json.dumps(document | changes).encode())
