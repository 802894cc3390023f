"""The registry credentials that `docker login` has stored on this machine."""

from __future__ import annotations

import base64
import json
import subprocess
from typing import Any, Final

from api.client.target import docker_config

HUB: Final = "https://index.docker.io/v1/"
HELPER_S: Final = 60.0


def auth_header(image: str) -> dict[str, str]:
    """`X-Registry-Auth` for the image's registry; empty without a login."""
    registry, config = _registry_of(image), docker_config()
    helper = (config.get("credHelpers") or {}).get(registry) or config.get("credsStore")
    login = _from_helper(helper, registry) if helper else _from_file(config.get("auths") or {}, registry)
    if not login:
        return {}
    encoded = base64.urlsafe_b64encode(json.dumps(login | {"serveraddress": registry}).encode())
    return {"X-Registry-Auth": encoded.decode()}


def _registry_of(image: str) -> str:
    first, slash, _ = image.partition("/")
    is_host = slash and ("." in first or ":" in first or first == "localhost")
    return first if is_host and first not in ("docker.io", "index.docker.io") else HUB


def _hostname_of(address: str) -> str:
    return address.rpartition("://")[2].partition("/")[0]


def _from_file(auths: dict[str, Any], registry: str) -> dict[str, str]:
    entry = (
        next((entry for address, entry in auths.items() if _hostname_of(address) == _hostname_of(registry)), None) or {}
    )
    if entry.get("identitytoken"):
        return {"identitytoken": entry["identitytoken"]}
    try:
        user, _, password = base64.b64decode(entry.get("auth", "")).decode().partition(":")
    except ValueError:
        return {}
    return {"username": user, "password": password} if user else {}


def _from_helper(helper: str, registry: str) -> dict[str, str]:
    """A helper exits non-zero if it has no login."""
    try:
        command = [f"docker-credential-{helper}", "get"]
        done = subprocess.run(command, input=registry.encode(), capture_output=True, timeout=HELPER_S, check=True)
        credentials = json.loads(done.stdout)
        user, secret = credentials["Username"], credentials["Secret"]
    except (OSError, subprocess.SubprocessError, ValueError, KeyError):
        return {}
    return {"identitytoken": secret} if user == "<token>" else {"username": user, "password": secret}
