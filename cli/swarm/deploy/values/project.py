"""A Compose project whose private files come from the swarm.

No value enters the environment of a process. Compose reads the variables that its files refer to from a file in memory.
The variables of a service's `env_file` reach it only as marks, which are replaced in its output, so that they stay
literal whatever the file's format is.

The file in memory has no other variables, because Compose 2.26 exports all of them to its own environment. A build gets
none: it reads the merged file.
"""

import contextlib
import json
import os
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

import msgspec

from api.errors import InvalidArgument
from cli.swarm.common.compose import BuildInputs, Project
from cli.swarm.deploy.values.marks import Marks
from cli.swarm.deploy.values.mirror import open_mirror
from cli.swarm.deploy.values.requests import format_command
from cli.swarm.deploy.values.stored import Stored, format_env_file


class Inputs(msgspec.Struct, frozen=True, kw_only=True):
    """What Compose and the translation read in place of local files."""

    variables: Mapping[str, str]
    """For the Compose files."""
    tracked_variable_files: Sequence[Path] = ()
    """The variables go on top of them."""
    env_files: Mapping[Path, bytes | None] = {}
    """None hides a local file."""
    names: Mapping[Path, set[str]] = {}
    """The variables in each env file that is not read from the disk as it is."""
    files: Mapping[Path, bytes | None] = {}
    """For secrets, configs and copies. None: the file is private, and not stored."""
    mounted: Mapping[Path, bytes] = {}
    """Only for copies, so that such a file cannot stand in for a seccomp profile."""
    keeps_marks: bool = False


class StoredProject(Project):
    def __init__(
        self,
        name: str,
        environment: Mapping[str, str],
        stored: Stored,
        marks: Marks,
        inputs: Inputs,
        *,
        root: Path,
        files: Sequence[str],
        profiles: Sequence[str],
    ) -> None:
        """`root`: the directory to which the stored paths are relative."""
        super().__init__(name, environment, files=files, profiles=profiles)
        self._stored = stored
        self._marks = marks
        self._root = root
        self.inputs = inputs

    def env_files(self) -> list[Path]:
        return [self._root / file for file in self._stored.layout.variable_files]

    def _may_set_compose_file(self) -> bool:
        """The local env files say nothing about the stored ones."""
        return True

    def read_names(self, path: Path) -> set[str]:
        names = self.inputs.names.get(Path(os.path.normpath(path)))
        return super().read_names(path) if names is None else names

    def read(self, path: str) -> bytes:
        data = self._read_stored(path)
        return super().read(path) if data is None else data

    def copy_source(self, path: str) -> bytes | None:
        return self.inputs.mounted.get(Path(os.path.normpath(self.directory / path))) or self._read_stored(path)

    def stored_files_in(self, directory: str) -> dict[str, bytes]:
        inner = [path for path in self.inputs.mounted if Path(directory) in path.parents]
        return {str(path.relative_to(directory)): self.inputs.mounted[path] for path in inner}

    def _read_stored(self, path: str) -> bytes | None:
        """Raises InvalidArgument for a private file that is not stored."""
        full_path = Path(os.path.normpath(self.directory / path))
        if full_path in self.inputs.files and self.inputs.files[full_path] is None:
            raise InvalidArgument(
                f"nothing was deployed: the swarm stores the values of {self._name}, but not "
                f"{full_path.relative_to(self._root)}. Create that file, and run "
                f"{format_command('import', self._name or '', os.path.relpath(full_path))}"
            )
        return self.inputs.files.get(full_path)

    def _execute(
        self,
        command: Sequence[str],
        directory: Path | None,
        variables: Mapping[str, str] | None,
        text: str,
        descriptors: Sequence[int] = (),
    ) -> subprocess.CompletedProcess[str]:
        with open_mirror() as mirror:
            mirror.build_tree(self.inputs.env_files, self.directory)
            stored = mirror.add_private_file(format_env_file(self.inputs.variables).encode())
            env_files = [stored]
            if self.inputs.tracked_variable_files:  # they may refer to a stored variable, and must not replace one
                env_files = [stored, *self.inputs.tracked_variable_files, stored]
            mirrored = {f"--file={file}": f"--file={mirror.path_of(file)}" for file in self._files}
            words = [*command[:2], *(f"--env-file={file}" for file in env_files)]
            words += [mirrored.get(word, word) for word in command[2:]]
            # Files often name paths by that variable.
            variables = dict(variables or {})
            if os.path.isabs(working_directory := self._environment.get("PWD", "")):
                variables["PWD"] = str(mirror.path_of(working_directory))
            done = super()._execute(words, mirror.path_of(self.directory), variables, text, mirror.descriptors)
        done.stdout = done.stdout.replace(f"{mirror.root}/", "/")
        done.stderr = done.stderr.replace(f"{mirror.root}/", "/")
        if "--format=json" in command and not self.inputs.keeps_marks:
            done.stdout = self._with_values(done.stdout)
        return done

    def _with_values(self, printed: str) -> str:
        """`printed`: JSON, in which Compose has doubled each dollar sign."""
        pieces = []
        for part in self._marks.split(printed):
            value = (self._stored.value_of(part) or b"").decode()
            pieces.append(part.text or json.dumps(value)[1:-1].replace("$", "$$"))
        return "".join(pieces)

    @contextlib.contextmanager
    def _build_inputs(self) -> Iterator[BuildInputs]:
        """The merged file already has the values. Only the secrets of builds are still to be read."""
        config = self._run_compose_config()
        builds = [service.get("build") or {} for service in config["services"].values()]
        keys = {secret["source"] for build in builds for secret in build.get("secrets") or ()}
        with open_mirror() as mirror:
            entries = []
            for key in sorted(keys):
                if (data := self._read_stored_secret(config["secrets"][key])) is not None:
                    entry = json.dumps({"file": str(mirror.add_private_file(data))})
                    entries.append(f"  {json.dumps(key)}: !override {entry}\n")
            override = "".join(["secrets:\n", *entries]) if entries else ""
            yield BuildInputs([f"--env-file={os.devnull}"], override, mirror.descriptors)

    def _read_stored_secret(self, declared: Mapping[str, str]) -> bytes | None:
        if declared.get("file"):
            return self.copy_source(declared["file"])
        value = self.get_variable(declared.get("environment", ""))
        return None if value is None else value.encode(errors="surrogateescape")
