"""Makes plain `docker` work on a node: for its SSH user, with sudo, and for `docker -H ssh://HOST`."""

from collections.abc import Callable, Iterator
from typing import Final

from api.client.ssh import renew_shared_login
from base.hostsocket import DOCKER_SOCKET, LINK_CONFIG
from cli.swarm.nodes import packages
from cli.swarm.nodes.facts import Facts
from cli.swarm.nodes.host import SOCKET, Host

Step = tuple[str, Callable[[], object]]

# A link, because a further ListenStream would take effect only after the socket and the daemon have been stopped.
# `L` leaves an existing file alone, and docker.socket replaces the link, so a dockerd that is installed later wins.
_LINK: Final = f"""
echo "L {DOCKER_SOCKET} - - - - {SOCKET}" >{LINK_CONFIG}
ln -sfn {SOCKET} {DOCKER_SOCKET}
"""


def list_steps(host: Host, facts: Facts) -> Iterator[Step]:
    """Those that the host still needs. None of them stops the daemon."""
    if not facts.has_docker and facts.has_apt:
        yield "install the docker CLI", lambda: packages.install_docker_cli(host)
    if facts.docker_socket == "free" and facts.has_systemd:
        yield f"link {DOCKER_SOCKET} to Shoal's socket", lambda: host.run(_LINK, what=f"link {DOCKER_SOCKET}")
    if host.user not in ("root", *facts.docker_users.split(",")):
        yield f"add {host.user} to the group docker", lambda: _add_to_group(host)


def _add_to_group(host: Host) -> None:
    host.run('usermod -aG docker "$1"', host.user, what="add the user to the group")
    renew_shared_login(host.url)


def describe_other_engine(host: Host, facts: Facts) -> str:
    """Empty unless plain `docker` does not reach Shoal there."""
    if facts.docker_socket != "foreign":
        return ""
    return (
        f"{DOCKER_SOCKET} of {host.name} belongs to another engine, and stays as it is. To reach Shoal there, "
        f"run docker -H unix://{SOCKET}"
    )
