"""The docker context for a new swarm."""

from __future__ import annotations

import os
import shutil
from typing import Final

from api.client.client import Client
from api.client.target import resolve
from api.errors import Conflict, NotFound, Upstream
from api.types.swarm_views import SwarmView
from base.programs import ProgramError, run_program
from cli import output

DOCKER_S: Final = 60


def check(name: str, url: str) -> None:
    """Raises ShoalError if `use` would fail, or replace another context."""
    if shutil.which("docker") is None:
        raise NotFound("docker is not in the PATH: install the docker CLI on this machine")
    if _host_of(name) not in ("", url):
        raise Conflict(
            f"the docker context {name} is for {_host_of(name)}. To add the host to that swarm, pass "
            f"--context {name}. For a new swarm, choose another --name"
        )


def use(name: str, url: str) -> None:
    """Creates it if necessary, and checks it with a new login, which has the user's new groups."""
    if not _host_of(name):
        _run_docker_context("create", "--docker", f"host={url}", "--description", "Shoal swarm", "--", name)
    with Client(resolve(context=name)) as client:
        client.get("/swarm", SwarmView)
    _run_docker_context("use", "--", name)
    for variable in ("DOCKER_HOST", "DOCKER_CONTEXT"):
        if os.environ.get(variable):
            output.warn(f"{variable} is set, and overrides the context {name}")


def _host_of(name: str) -> str:
    try:
        return resolve(context=name).host
    except NotFound:
        return ""


def _run_docker_context(*words: str) -> None:
    try:
        run_program(["docker", "context", *words], timeout_s=DOCKER_S)
    except ProgramError as error:
        raise Upstream(f"docker context {words[0]} failed: {error}") from None
