"""The registry credentials that `docker login` has stored on this machine, or that the environment has."""

import base64
import json
import os
import subprocess
from functools import cache
from typing import Any, Final

from api.client.target import docker_config
from cli import output

HUB: Final = "https://index.docker.io/v1/"
HELPER_S: Final = 60.0
VARIABLE: Final = "DOCKER_AUTH_CONFIG"
"""Usual in CI jobs. As for the docker CLI, its logins come before the stored ones."""


def auth_header(image: str) -> dict[str, str]:
    """`X-Registry-Auth` for the image's registry; empty without a login."""
    registry = _registry_of(image)
    login = _from_auths(_parse_variable(os.environ.get(VARIABLE, "")), registry) or _find_stored(registry)
    if not login:
        return {}
    encoded = base64.urlsafe_b64encode(json.dumps(login | {"serveraddress": registry}).encode())
    return {"X-Registry-Auth": encoded.decode()}


@cache
def _parse_variable(text: str) -> dict[str, Any]:
    """Returns its `auths`. The docker CLI also goes on without an invalid value. Cached, so that it warns once."""
    if not text.strip():
        return {}
    try:
        auths = json.loads(text).get("auths") or {}
        return {address: {"auth": str(entry["auth"])} for address, entry in auths.items()}
    except ValueError, AttributeError, KeyError, TypeError:
        output.warn(f'{VARIABLE} is ignored: expected JSON like {{"auths": {{"REGISTRY": {{"auth": "BASE64"}}}}}}')
        return {}


def _find_stored(registry: str) -> dict[str, str]:
    config = docker_config()
    helper = (config.get("credHelpers") or {}).get(registry) or config.get("credsStore")
    return _from_helper(helper, registry) if helper else _from_auths(config.get("auths") or {}, registry)


def _registry_of(image: str) -> str:
    first, slash, _ = image.partition("/")
    is_host = slash and ("." in first or ":" in first or first == "localhost")
    return first if is_host and first not in ("docker.io", "index.docker.io") else HUB


def _hostname_of(address: str) -> str:
    return address.rpartition("://")[2].partition("/")[0]


def _from_auths(auths: dict[str, Any], registry: str) -> dict[str, str]:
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
    except OSError, subprocess.SubprocessError, ValueError, KeyError:
        return {}
    return {"identitytoken": secret} if user == "<token>" else {"username": user, "password": secret}
