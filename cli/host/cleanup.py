"""Removes what a daemon leaves on its host: networks, cgroups and sockets for containers that keep running, and its
data.

`shoal uninstall` and the package's removal remove the former unless containers run, and the data only on request.
"""

import asyncio
import os
import re
import shutil
import sys
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path
from typing import Any

from api.client.client import Client, Unreachable
from api.client.target import local_target
from api.errors import Conflict, Internal, InvalidArgument, NotFound
from api.types.system import SystemInfo
from base.hostsocket import DOCKER
from daemon.config import settings as daemon_config
from daemon.config.replacedocker import CGROUP_PARENT
from daemon.config.settings import Config
from worker.engine.networks.firewall import firewalld, foreign, rules
from worker.engine.networks.firewall.rules import table_name
from worker.engine.networks.httpproxy import floating
from worker.engine.networks.httpproxy import supervisor as http_proxy
from worker.engine.networks.kernel import nft, returnpath
from worker.engine.networks.kernel.forwarding import Forwarding
from worker.engine.networks.kernel.links import Links
from worker.engine.networks.overlay import esp
from worker.engine.networks.wireguard import config as wireguard
from worker.engine.runtime.spec import DEFAULT_CGROUP_PARENT

SOCKET = "/run/shoal/shoal.sock"
CGROUPS = Path("/sys/fs/cgroup")
NOTES = "forwarding."
"""Files that stay until the next boot: they tell a later daemon that the host forwards packets because of Shoal."""
_DAEMON_TABLE = re.compile(r"shoal_[0-9a-f]{8}")
_SHARED_TABLES = (wireguard.TABLE, esp.FENCE, floating.TABLE)
"""Their names do not tell which daemon has made them."""
_FOR_REINSTALLATION = ("p", "plugins", "late")
"""In the exec-root: the monitors and sockets of plugins, which keep running, and records that a full disk refused."""


def main() -> int:
    """For the package's removal, after the daemon has stopped."""
    if not release_host(load_settings(), keep=_FOR_REINSTALLATION):
        sys.stderr.write("Shoal's containers still run, so their links and firewall rules stay until the next boot\n")
    return 0


def load_settings() -> Config:
    """The installed daemon's; the defaults if its file can't be read."""
    try:
        return daemon_config.load([])
    except InvalidArgument:
        return Config()


def end_containers(config: Config, *, dry_run: bool = False) -> None:
    """Remove all containers. Raises Conflict for a node of a swarm, whose managers would start tasks elsewhere or lose
    their majority, and if containers run without a daemon."""
    with Client(local_target(f"unix://{SOCKET}"), version="/v1.44") as client:
        try:
            about = client.get("/info", SystemInfo)
        except Unreachable:
            if containers_run(config):
                raise Conflict(
                    "containers are running, but shoald is not: start it with sudo shoal install, and try again"
                ) from None
            return
        if about.swarm.local_node_state != "inactive":
            raise Conflict(f"this host is a node of a swarm: run {DOCKER} swarm leave first")
        if dry_run:
            return
        for container in client.get("/containers/json", list[dict[str, Any]], all=1):
            with suppress(NotFound):
                client.request("DELETE", f"/containers/{container['Id']}", force=1, v=1)


def containers_run(config: Config) -> bool:
    """Whether any container has a monitor. Works without a daemon."""
    return any(
        any(directory.iterdir())
        for directory in (config.exec_root / "m", *config.exec_root.glob("r/*/m"))
        if directory.is_dir()
    )


def release_host(config: Config, keep: Collection[str] = ()) -> bool:
    """Remove what a stopped daemon has left, except its data. False if containers run, which keep what they need.

    `keep`: names in the exec-root.
    """
    # The proxy outlives the daemon and the last task, with its ports and private keys.
    asyncio.run(http_proxy.remove(config.exec_root / "http"))
    if containers_run(config):
        return False
    _clear_host(config)
    _empty_directory(config.exec_root, NOTES, keep)
    return True


def _remove_tables(config: Config, deciding: Collection[str]) -> None:
    """Forwarding stays on, because other programs may rely on it by now. So its filter stays too, until both end with
    the next boot. `deciding`: the families in which another firewall decides on all forwarded packets."""
    own = table_name(str(config.data_root))
    ours = () if config.ip_forward_no_drop else Forwarding(config.exec_root).families_enabled_by_us(())
    filtered = [family for family in rules.FAMILIES if family.word in ours and family.word not in deciding]
    present = nft.list_names_here()
    is_last_daemon = not any(_DAEMON_TABLE.fullmatch(name) for name in present - {own})
    for name in present - {own}:
        if name.startswith(own) or (is_last_daemon and name in _SHARED_TABLES):
            nft.remove_here(name)
    outward = foreign.outward_bridges()
    nft.remove_here(own, then="\n".join(rules.render_forwarding_filter(own, family, outward) for family in filtered))
    returnpath.remove(own)


def _clear_host(config: Config) -> None:
    """Remove what only containers need, after the daemon's end."""
    table = table_name(str(config.data_root))
    links = Links()
    try:
        links.remove_all([name for name in os.listdir("/sys/class/net") if links.owner(name) == table])
    finally:
        links.close()
    _remove_tables(config, asyncio.run(foreign.remove_own_chains(table)))
    try:
        asyncio.run(firewalld.remove())
    except Internal as error:
        sys.stderr.write(f"warning: {error.message}\n")
    for top in (CGROUPS, *CGROUPS.glob("*/")):
        parents = [top / DEFAULT_CGROUP_PARENT]
        if config.containers.replace_docker:
            parents.append(top / CGROUP_PARENT)
        for parent in parents:
            for path, _, _ in os.walk(parent, topdown=False):
                with suppress(OSError):  # another daemon uses it
                    os.rmdir(path)


def remove_data(config: Config) -> None:
    """Remove images, volumes and all else in the data root."""
    _empty_directory(config.data_root)
    with suppress(OSError):  # a disk of its own is mounted there
        config.data_root.rmdir()


def _empty_directory(directory: Path, skip_prefix: str = "\0", keep: Collection[str] = ()) -> None:
    if directory.is_dir():
        for entry in list(directory.iterdir()):
            if entry.name.startswith(skip_prefix) or entry.name in keep:
                continue
            if entry.is_dir() and not entry.is_symlink():
                shutil.rmtree(entry)
            else:
                entry.unlink()
