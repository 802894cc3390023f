"""Bodies of the exec endpoints (v1.24 section 3.3, "Exec Create" to "Exec Inspect")."""

from __future__ import annotations

from typing import Annotated

import msgspec

from api.types.base import Api
from api.types.since import since


class ExecBody(Api, kw_only=True):
    """POST /containers/{id}/exec."""

    user: str = ""
    privileged: bool = False
    tty: bool = False
    attach_stdin: bool = False
    attach_stdout: bool = False
    attach_stderr: bool = False
    detach: bool = False
    detach_keys: str = ""
    env: list[str] | None = None
    working_dir: str = ""
    cmd: list[str] | str | None = None
    console_size: Annotated[list[int] | None, since("1.42", gated=True)] = None


class ExecResponse(Api, kw_only=True):
    id: str = msgspec.field(name="Id")
    warnings: list[str] = msgspec.field(default_factory=list)


class ExecStartBody(Api, kw_only=True):
    """POST /exec/{id}/start."""

    detach: bool = False
    tty: bool = False
    console_size: Annotated[list[int] | None, since("1.42", gated=True)] = None
    """Replaces the size from the exec's creation."""


class ProcessConfig(Api, rename=None, kw_only=True):
    """The command of an exec; the API's only object with lower-case keys."""

    arguments: list[str]
    entrypoint: str
    privileged: bool
    tty: bool
    user: str


class ExecInspect(Api, kw_only=True):
    """GET /exec/{id}/json."""

    id: str = msgspec.field(name="ID")
    container_id: str
    can_remove: bool = False
    detach_keys: str = ""
    exit_code: int | None
    open_stderr: bool
    open_stdin: bool
    open_stdout: bool
    process_config: ProcessConfig
    running: bool
    pid: int = msgspec.field(name="Pid", default=0)
