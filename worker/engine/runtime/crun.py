"""How the OCI runtime program is called."""

import asyncio
import contextlib
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from api.errors import Conflict, Internal

_LEAST_CONFIG = '{"ociVersion": "1.0.0", "linux": {}}'


class Crun:
    """A runtime binary with its state root. `argv_*` only build command lines: the monitors run them."""

    def __init__(self, binary: str, root: Path, arguments: Sequence[str] = ()) -> None:
        """`arguments` come before all others."""
        self.binary = binary
        self._command = [binary, *arguments]
        self.root = root
        self._log_format = "json"
        self.is_crun = False
        self.known_release = False
        """A release whose files the monitors know (`shortcuts`)."""

    async def version(self) -> str:
        """All lines of `--version`, asked before anything is run; Internal if the binary can't be run."""
        try:
            code, output = await _run_runtime([self.binary, "--version"])
        except OSError as error:
            raise Internal(f"the OCI runtime {self.binary} can't be run: {error.strerror}") from error
        if code != 0:
            raise Internal(f"{self.binary} --version: {output}")
        # crun's log is text: crun writes the error about a program of another architecture to the container's output,
        # in the log's format. runc's log is JSON, because runc's text format puts a frame around each message.
        self.is_crun = output.startswith("crun")
        self.known_release = output.startswith("crun version 1.") and self._command == [self.binary]
        self._log_format = "text" if self.is_crun else "json"
        return output

    def adapt_spec(self, spec: Mapping[str, Any]) -> dict[str, Any]:
        """The specification in the form for this program.

        crun changes the owner of a container's stdio files to the container's root user, if the mapping is given: the
        host's /dev/null, too. crun needs no mappings to join a user namespace; other runtimes do.
        """
        linux = spec.get("linux", {})
        if self.is_crun and "uidMappings" in linux:
            linux = {key: value for key, value in linux.items() if key not in ("uidMappings", "gidMappings")}
            return {**spec, "linux": linux}
        return dict(spec)

    def argv_create(self, container_id: str, bundle: Path, directory: Path, *, tty: bool) -> list[str]:
        console = ["--console-socket", str(directory / "console")] if tty else []
        return [
            *self._base_command(directory / "log"),
            *("create", "--bundle", str(bundle), "--pid-file", str(directory / "pid"), *console, container_id),
        ]

    def argv_start(self, container_id: str, directory: Path) -> list[str]:
        return [*self._base_command(directory / "log"), "start", container_id]

    def argv_exec(self, container_id: str, directory: Path, *, tty: bool) -> list[str]:
        console = ["--console-socket", str(directory / "console")] if tty else []
        return [
            *self._base_command(directory / "log"),
            *("exec", "--detach", "--process", str(directory / "process.json")),
            *("--pid-file", str(directory / "pid"), *console, container_id),
        ]

    def state_directory(self, container_id: str) -> str:
        """The directory with the program's own files of a container; "" if nobody else may touch them."""
        return str(self.root / container_id) if self.known_release else ""

    def argv_delete(self, container_id: str) -> list[str]:
        return [*self._command, "--root", str(self.root), "delete", "--force", container_id]

    def _base_command(self, log: Path) -> list[str]:
        return [*self._command, "--root", str(self.root), "--log", str(log), "--log-format", self._log_format]

    async def delete(self, container_id: str) -> None:
        """Kill the container and remove the runtime's state; Internal if something stays."""
        if not (self.root / container_id).exists():
            return
        if self.is_crun:  # crun neither kills nor removes a container whose state has lost this file
            with contextlib.suppress(OSError), (self.root / container_id / "config.json").open("x") as missing:
                missing.write(_LEAST_CONFIG)
        code, output = await _run_runtime(self.argv_delete(container_id))
        if code != 0 and (self.root / container_id).exists():
            raise Internal(f"cannot remove container {container_id}: {output}")

    async def update(self, container_id: str, resources: Path) -> None:
        code, output = await _run_runtime(
            [*self._command, "--root", str(self.root), "update", "--resources", str(resources), container_id]
        )
        if code != 0:
            raise Conflict(f"Cannot update container {container_id}: {output}")

    def known_ids(self) -> list[str]:
        """The IDs of the containers with a state. crun also keeps `.cache` and `.empty-directory` there."""
        entries = self.root.iterdir() if self.root.is_dir() else ()
        return [entry.name for entry in entries if entry.is_dir() and not entry.name.startswith(".")]


async def _run_runtime(argv: Sequence[str]) -> tuple[int, str]:
    process = await asyncio.create_subprocess_exec(
        *argv,
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
    )
    output, _ = await process.communicate()
    code = process.returncode
    return (0 if code is None else code), output.decode(errors="replace").strip()
