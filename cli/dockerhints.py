"""What to run in place of a command that docker, Compose or Kamal has, and `shoal` has not."""

from typing import Final

_ADVICE: Final = {
    "setup": "shoal node add USER@HOST, which installs Shoal there",
    "up": "shoal deploy",
    "down": "shoal rm STACK",
    "top": "shoal ps",
    "compose": "shoal deploy, ps, logs and exec: docker compose does not see a deployed stack",
    "config": "docker compose config to check the file, or docker config for the swarm's configs",
    "inspect": "shoal status SERVICE, or docker service inspect STACK_SERVICE",
    "cp": "shoal exec -T SERVICE -- cat PATH >FILE: docker cp reaches only the containers of one node",
}
"""Mostly for the verbs with which a user of Compose means the project, and docker the containers of one host."""
_DOCKER: Final = """
    attach build builder buildx commit container context create diff events export image images import info kill load
    login logout manifest network pause plugin port pull push rename rmi save search secret service stack swarm system
    tag unpause update wait
"""


def hint_for_command(name: str) -> str:
    """A sentence to append to an error, or ""."""
    if name in _ADVICE:
        return f". Use {_ADVICE[name]}"
    return f". Use docker {name}, which works with Shoal" if name in _DOCKER.split() else ""
