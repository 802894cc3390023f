"""What to run in place of a command that docker or Compose has, and `shoal` has not."""

from __future__ import annotations

from typing import Final

_OWN: Final = {"up": "deploy", "down": "rm STACK", "top": "ps", "stop": "scale SERVICE=0", "start": "scale SERVICE=1"}
"""Compose's verbs."""
_DOCKER: Final = """
    attach build builder buildx commit compose config container context cp create diff events export image images
    import info inspect kill load login logout manifest network pause plugin port pull push rename rmi save search
    secret service stack stats swarm system tag unpause update wait
"""


def hint(name: str, program: str) -> str:
    """A sentence to append to an error, or ""."""
    if name in _OWN:
        return f". Use {program} {_OWN[name]}"
    return f". Use docker {name}, which works with Shoal" if name in _DOCKER.split() else ""
