"""Runs `docker compose`, which parses the file and builds the images, and reads the project's files."""

import contextlib
import json
import os
import re
import resource
import signal
import subprocess
import tempfile
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from functools import cached_property
from pathlib import Path
from typing import Any, Final, NamedTuple

lazy import yaml

from api.client.stackcli import docker_program, explain_snap
from api.errors import InvalidArgument, NotFound
from api.rules.labels import references
from api.rules.labels.references import Reference
from api.types.secret import DATA_BYTES
from cli import output
from cli.swarm.common import buildfile, composeplugin, envfiles, userfiles

FILE_NAMES: Final = ("compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml")
OVERRIDE_NAMES: Final = (
    *("compose.override.yml", "compose.override.yaml"),
    *("docker-compose.override.yml", "docker-compose.override.yaml"),
)
"""Both in the order in which Compose prefers them."""
MARKED: Final = "x-marked-variables"
_EXTRA_SERVICE: Final = "references-in-labels"
_KEY: Final = re.compile(r"[A-Za-z0-9._-]+")
_MAPPING_KEY: Final = re.compile(r"""(?<![A-Za-z0-9._-])([A-Za-z0-9._-]+)["']?[ \t]*:""")
_MESSAGE: Final = re.compile(r'level=warning msg="(.*)"')
_UNSET: Final = re.compile(r'The "(\w+)" variable is not set')
_OBSOLETE_VERSION: Final = re.compile(r"`version` is obsolete")
"""That key has no effect, so the warning would only hide others."""
_ONLY_FOR_SWARM: Final = re.compile(r" Swarm(?:'s)? |under Swarm$")
"""From 5.6 on, Compose warns of each key that only a swarm applies. A deployment itself reports those that it cannot
apply."""
_UTF_16_LINE: Final = re.compile(r"unexpected character .*\\x00.*")
"""Compose quotes the first line of such an env file, which may have a password."""
COMPOSE_CPU_S: Final = 30
"""For one reading of a project, which takes well under a second."""
_WITHOUT_DAEMON: Final = "--host=unix:///dev/null"
"""Reading a file needs no daemon, but Compose would ask it whether it is Docker Desktop, in three round trips. A flag
leaves DOCKER_HOST as it is for the file's variables."""


class BuildInputs(NamedTuple):
    """What `docker compose build` gets beyond the merged file."""

    options: Sequence[str] = ()
    override: str = ""
    """YAML with top-level keys other than `services`."""
    descriptors: Sequence[int] = ()


class Project:
    """A Compose project on this machine."""

    def __init__(
        self,
        name: str | None,
        environment: Mapping[str, str],
        *,
        files: Sequence[str] = (),
        env_files: Sequence[str] = (),
        profiles: Sequence[str] = (),
    ) -> None:
        if "-" in files:
            raise InvalidArgument("cannot read the Compose file from standard input: give the path of a file")
        self._environment, self._has_profiles = environment, bool(profiles)
        self._env_files = list(env_files)
        self._files = [os.path.abspath(file) for file in files]
        self._name = name
        self._warnings: dict[str, None] = {}
        """Those of Compose, in the order in which it has printed them."""
        self._command = [docker_program(), "compose", *([f"--project-name={name}"] if name else [])]
        self._command += [f"--file={file}" for file in self._files]
        self._command += [f"--env-file={os.path.abspath(file)}" for file in env_files]
        self._command += [f"--profile={profile}" for profile in profiles]

    def load_config(self, wanted: Sequence[str]) -> dict[str, Any]:
        """The merged and interpolated file. As for Compose, naming a service in `wanted` enables its profile. Raises
        InvalidArgument with Compose's message, or NotFound."""
        config = self._with_profiles_of(wanted)
        named = {(named.kind, named.name) for references in references_in(config).values() for named in references}
        missing = [name for kind, name in named if kind != "service" and name not in config.get(f"{kind}s", {})]
        if missing:
            for kind, declared in self._unmounted_files(missing).items():
                config[kind] = declared | config.get(kind, {})
        return config

    def _unmounted_files(self, names: Sequence[str]) -> dict[str, dict[str, Any]]:
        """Compose leaves out the secrets and configs that no service mounts. So it reads the files a second time, with
        a further service that mounts every key that may be declared. `names`: those that labels use."""
        paths = self.compose_files()
        keys = sorted(self._possible_keys(paths, names))
        service = {"image": "none", "secrets": keys, "configs": keys}
        with tempfile.NamedTemporaryFile("w", suffix=".yaml") as override:
            json.dump({"services": {_EXTRA_SERVICE: service}}, override)
            override.flush()
            # Unlike --file, the variable does not change which .env files Compose reads.
            variables = {"COMPOSE_FILE": "\n".join([*paths, override.name]), "COMPOSE_PATH_SEPARATOR": "\n"}
            options = [f"--file={override.name}"] if self._files else []
            done = self._run_compose(*options, "config", "--format=json", "--no-consistency", variables=variables)
        if done.returncode:
            raise InvalidArgument(f"cannot read the secrets and configs of the Compose file: {done.stderr.strip()}")
        config = _parse(done.stdout.replace("$$", "$"))
        return {kind: config.get(kind, {}) for kind in ("secrets", "configs")}

    def _possible_keys(self, paths: Sequence[str], names: Sequence[str]) -> set[str]:
        """A label has the key, the key after a stack's name, or the `name` that the file gives to any key."""
        keys = {name.split("_", count)[-1] for name in names for count in range(name.count("_") + 1)}
        for path in paths:
            with contextlib.suppress(OSError):  # Compose reports it
                keys.update(_MAPPING_KEY.findall(userfiles.read_text(Path(path))))
        if "include" in keys:
            # Without interpolation Compose lists all keys, but it rejects many valid files.
            raw = self._run_compose("config", "--format=json", "--no-interpolate")
            if raw.returncode:
                output.warn(
                    "cannot list the secrets and configs of included files. A label finds one that no service mounts "
                    "by its key, but not by its name attribute"
                )
            else:
                keys.update(key for kind in ("secrets", "configs") for key in _parse(raw.stdout).get(kind, {}))
        return {key for key in keys if _KEY.fullmatch(key)}

    def compose_files(self) -> list[str]:
        """Returns the paths of the files that Compose merges."""
        return self._files or self._found_files

    def find_implied_override(self) -> str:
        """Returns the name of the override file that Compose merges although nobody has named it; empty if none."""
        if self._files or not any((self.directory / name).exists() for name in OVERRIDE_NAMES):
            return ""
        if self._may_set_compose_file() and self._read_compose_file_variable():
            return ""
        return "".join(map(os.path.basename, self._found_files[1:]))

    @cached_property
    def _found_files(self) -> list[str]:
        if self._may_set_compose_file() and (named := self._read_compose_file_variable()):
            return named
        paths = []
        for names in (FILE_NAMES, OVERRIDE_NAMES):
            existing = [str(self.directory / name) for name in names if (self.directory / name).exists()]
            paths += existing[:1]
        return paths

    def _may_set_compose_file(self) -> bool:
        """Asking Compose takes as much CPU time as reading the project. A pipe is left to Compose."""
        try:
            return "COMPOSE_FILE" in self._environment or any(
                path.exists() and (not path.is_file() or b"COMPOSE_" in userfiles.read_bytes(path))
                for path in (*self.env_files(), self.directory / ".env", Path(".env"))
            )
        except OSError:
            return True

    def _read_compose_file_variable(self) -> list[str]:
        # The variables may be in a .env file, which Compose before 2.29 reveals only by interpolation.
        labels = {"files": "${COMPOSE_FILE:-}", "separator": "${COMPOSE_PATH_SEPARATOR:-}"}
        text = json.dumps({"name": "paths", "services": {_EXTRA_SERVICE: {"image": "none", "labels": labels}}})
        done = self._run_compose("--file=-", "config", "--format=json", text=text)
        if done.returncode:
            raise InvalidArgument(f"cannot read the variable COMPOSE_FILE: {done.stderr.strip()}")
        values = _parse(done.stdout.replace("$$", "$"))["services"].get(_EXTRA_SERVICE, {}).get("labels", {})
        if values.get("files"):
            return [os.path.abspath(path) for path in values["files"].split(values.get("separator") or os.pathsep)]
        return []

    def _with_profiles_of(self, wanted: Sequence[str]) -> dict[str, Any]:
        config = self._run_compose_config()
        if not (disabled := [name for name in wanted if name not in config.get("services", {})]):
            return config
        services = self.all_services()
        if unknown := [name for name in disabled if name not in services]:
            raise InvalidArgument(f"the Compose file has no service {unknown[0]}: it has {', '.join(sorted(services))}")
        # A flag replaces the variable.
        profiles = [] if self._has_profiles else [self.get_variable("COMPOSE_PROFILES") or ""]
        profiles += [services[name]["profiles"][0] for name in disabled]
        self._command += [
            f"--profile={profile.strip()}" for profile in ",".join(profiles).split(",") if profile.strip()
        ]
        return self._run_compose_config()

    def all_services(self) -> dict[str, Any]:
        """Of all profiles. Their `env_file` may be missing, which Compose before 2.35 does not allow."""
        for options in (["--no-env-resolution"], []):
            if not (done := self._run_compose("--profile=*", "config", "--format=json", *options)).returncode:
                return dict(_parse(done.stdout).get("services", {}))
        raise InvalidArgument(f"cannot read the Compose file with all profiles: {done.stderr.strip()}")

    def name(self) -> str:
        """The project's. Raises as `load_config`."""
        return str(self._run_compose_config()["name"])

    def declared_name(self) -> str:
        """As `name`, but also for a clone that lacks the files and variables which its services need. Empty if the
        Compose files cannot be read at all."""
        document: dict[str, Any] = {"services": {_EXTRA_SERVICE: {"image": "none"}}}
        try:
            paths = self.compose_files()
            for path in paths:
                for loaded in yaml.load_all(userfiles.read_bytes(Path(path)), yaml.BaseLoader):
                    if isinstance(loaded, dict) and loaded.get("name"):
                        document["name"] = userfiles.check_document(loaded["name"])
        except OSError, yaml.YAMLError, InvalidArgument, RecursionError:
            return ""
        return str(self._render_alone(document).get("name", "")) if paths else ""

    def _render_alone(self, document: Mapping[str, Any]) -> dict[str, Any]:
        """Has Compose read a document in place of the project's files. Empty if it fails."""
        done = self._run_compose(
            "--file=-", "config", "--format=json", directory=self.directory, text=json.dumps(document), files=False
        )
        return {} if done.returncode else dict(_parse(done.stdout.replace("$$", "$")))

    def interpolate(self, text: str) -> str | None:
        """Returns the text with the project's variables, or None if Compose refuses it."""
        services = {_EXTRA_SERVICE: {"image": "none", "labels": {"text": text}}}
        rendered = self._render_alone({"name": "text", "services": services})
        return str(rendered["services"][_EXTRA_SERVICE]["labels"]["text"]) if rendered else None

    def read_env_file(self, path: Path, file_format: str = "") -> dict[str, str] | None:
        """Returns the variables of a local env file as Compose interprets them, or None if it refuses the file."""
        escaped = str(path).replace("$", "$$")
        entry = {"path": escaped, "format": file_format} if file_format else escaped
        services = {_EXTRA_SERVICE: {"image": "none", "env_file": [entry]}}
        rendered = self._render_alone({"name": self._name or "file", "services": services})
        if not rendered:
            return None
        environment = rendered["services"][_EXTRA_SERVICE].get("environment") or {}
        return {name: str(value) for name, value in environment.items() if value is not None}

    def read_names(self, path: Path) -> set[str]:
        """Returns the names that a deployment gets from an env file."""
        return envfiles.read_names(path)

    def copy_source(self, path: str) -> bytes | None:
        """Returns what stands in for a file that a service mounts; None if the local one counts."""
        return None

    def stored_files_in(self, directory: str) -> dict[str, bytes]:
        """Returns the stored files that belong into a mounted directory, by their paths in it."""
        return {}

    def _run_compose_config(self) -> dict[str, Any]:
        done = self._run_compose("config", "--format=json")
        if done.returncode and self._run_compose("version", options=False).returncode:
            raise NotFound(
                "cannot read the Compose file: the docker CLI has no compose plugin. Install Docker Compose 2 or later "
                "(Debian 13: sudo apt install docker-compose docker-buildx)"
            )
        if done.returncode:
            # Compose logs its warnings before the error, which is the cause.
            lines = sorted(done.stderr.strip().splitlines(), key=lambda line: bool(_MESSAGE.search(line)))
            raise InvalidArgument(f"cannot read the Compose file: {'\n'.join(map(_without_log_fields, lines))}")
        for line in done.stderr.splitlines():  # such as for a variable that is not set
            self._warnings[_without_log_fields(line)] = None
        return dict(_parse(done.stdout.replace("$$", "$")))  # Compose escapes its output for a second reading

    def show_warnings(self) -> None:
        """After `load_config`. A deployment has its own rules for the variables that are not set."""
        for text in self._warnings:
            if not any(pattern.search(text) for pattern in (_UNSET, _OBSOLETE_VERSION, _ONLY_FOR_SWARM)):
                output.warn(text)

    def list_unset(self) -> list[str]:
        """After `load_config`. Returns the variables that Compose has taken for empty, because they have no default."""
        return sorted({match[1] for text in self._warnings if (match := _UNSET.match(text))})

    def read_templates(self) -> list[Any]:
        """Returns the file before interpolation, as one or more documents."""
        done = self._run_compose("config", "--format=json", "--no-interpolate")
        if not done.returncode:
            return [_parse(done.stdout)]
        # Without interpolation Compose rejects many valid files. This way misses the files that they include.
        documents: list[Any] = []
        for path in self.compose_files():
            with contextlib.suppress(OSError, yaml.YAMLError):  # Compose has read it a moment ago
                documents += yaml.load_all(userfiles.read_bytes(Path(path)), yaml.BaseLoader)
        return documents

    def env_files(self) -> list[Path]:
        """Returns the files from which Compose takes the variables for the Compose file. Later ones win."""
        named = self._env_files or list(filter(None, self._environment.get("COMPOSE_ENV_FILES", "").split(",")))
        if named:
            return [Path(os.path.abspath(file)) for file in named]
        return [self.directory / ".env"]

    def is_in_environment(self, name: str) -> bool:
        return name in self._environment

    def with_marks(self, mark: Callable[[str], str]) -> list[dict[str, Any]]:
        """The file, read with `mark(NAME)` as the value of each variable that Compose has found unset. Each
        reading lists its variables under `MARKED`."""

        def read(names: Sequence[str]) -> list[dict[str, Any]]:
            done = self._run_compose("config", "--format=json", variables={name: mark(name) for name in names})
            if not done.returncode:
                return [_parse(done.stdout.replace("$$", "$")) | {MARKED: list(names)}]
            # A mark is no valid port or number, so the other variables are read without that one.
            half = len(names) // 2
            return [*read(names[:half]), *read(names[half:])] if half else []

        unset = self.list_unset()
        return read(unset) if unset else []

    def build(self, changes: Mapping[str, str], options: Sequence[str]) -> None:
        """`changes`: for each service to build, YAML that overrides its keys. Compose's output goes to the user.
        Raises InvalidArgument."""
        merged = self._run_compose("config")  # the files that Compose finds by itself cannot be combined with --file
        if merged.returncode:
            raise InvalidArgument(f"cannot read the Compose file: {merged.stderr.strip()}")
        with tempfile.NamedTemporaryFile("w", suffix=".yaml") as override, self._build_inputs() as inputs:
            override.write(
                "services:\n" + "".join(f"  {json.dumps(name)}: {change}\n" for name, change in changes.items())
            )
            override.write(inputs.override)
            override.flush()
            command = [word for word in self._command if not word.startswith("--file=")]
            command += [f"--project-directory={self.directory}", "--file=-", f"--file={override.name}"]
            command += [*inputs.options, "build", *options, "--", *changes]
            text = buildfile.without_swarm_keys(merged.stdout).encode()
            done = subprocess.run(command, env=self._environment, input=text, pass_fds=inputs.descriptors, check=False)
            if done.returncode:
                raise InvalidArgument(
                    f"the build failed, see its output above. The stack is unchanged{explain_snap(command[0])}"
                )

    @contextlib.contextmanager
    def _build_inputs(self) -> Iterator[BuildInputs]:
        yield BuildInputs()

    def _run_compose(
        self,
        *arguments: str,
        options: bool = True,
        directory: Path | None = None,
        variables: Mapping[str, str] | None = None,
        text: str = "",
        files: bool = True,
    ) -> subprocess.CompletedProcess[str]:
        """`options`: with those of the project. `files`: these include its Compose files."""
        command = self._command if options else self._command[:2]
        command = [word for word in command if files or not word.startswith("--file=")]
        done = self._execute([*command, *arguments], directory, variables, text)
        done.stderr = _UTF_16_LINE.sub("the file seems to be UTF-16. Save it as UTF-8", done.stderr)
        if done.returncode in (-signal.SIGKILL, -signal.SIGXCPU) or (done.returncode and not done.stderr.strip()):
            # Raised here, because callers that try again with other options would wait as long each time.
            raise InvalidArgument(_describe_silent_end(done.returncode))
        if done.returncode:
            done.stderr += explain_snap(command[0])
        return done

    def _execute(
        self,
        command: Sequence[str],
        directory: Path | None,
        variables: Mapping[str, str] | None,
        text: str,
        descriptors: Sequence[int] = (),
    ) -> subprocess.CompletedProcess[str]:
        environment = {**self._environment, **(variables or {})}
        # With a context, docker passes over these. With a host, it would look for their certificates.
        if environment.get("DOCKER_CONTEXT"):
            environment.pop("DOCKER_TLS_VERIFY", None)
            environment.pop("DOCKER_TLS", None)
        if plugin := composeplugin.find_plugin(command[0], environment):
            environment[composeplugin.CLI_VARIABLE] = command[0]
        return subprocess.run(
            [plugin or command[0], _WITHOUT_DAEMON, *command[1:]],
            preexec_fn=_limit_cpu,
            pass_fds=descriptors,
            env=environment,
            cwd=directory,
            input=text,
            capture_output=True,
            encoding="utf-8",
            errors="replace",
            check=False,
        )

    @cached_property
    def directory(self) -> Path:
        """As Compose finds it: that of the first file."""
        if first := next(iter(self._files), self._environment.get("COMPOSE_FILE", "").split(os.pathsep)[0]):
            return Path(os.path.abspath(first)).parent
        here = Path.cwd()
        return next((up for up in (here, *here.parents) if any((up / name).exists() for name in FILE_NAMES)), here)

    def read(self, path: str) -> bytes:
        try:
            return userfiles.read_bytes(self.directory / path, max(DATA_BYTES.values()))
        except OSError as error:
            raise InvalidArgument(f"cannot read {path}: {error.strerror}") from None

    def get_variable(self, name: str) -> str | None:
        """From the environment or from the `.env` file."""
        return self.variables([name]).get(name)

    def variables(self, names: Collection[str]) -> dict[str, str]:
        """Returns the values of those that are set."""
        values = {name: self._environment[name] for name in names if name in self._environment}
        others = [name for name in names if name not in values and re.fullmatch(r"[A-Za-z_][A-Za-z0-9_]*", name)]
        if not others:
            return values
        # Compose before 2.29 reveals the file's variables only by interpolation. The + marks one that is set.
        labels = {name: f"${{{name}++}}${{{name}-}}" for name in others}
        text = json.dumps({"name": "variables", "services": {_EXTRA_SERVICE: {"image": "none", "labels": labels}}})
        done = self._run_compose("--file=-", "config", "--format=json", directory=self.directory, text=text)
        services = {} if done.returncode else _parse(done.stdout.replace("$$", "$")).get("services", {})
        marked = services.get(_EXTRA_SERVICE, {}).get("labels", {})
        return values | {name: str(marked[name])[1:] for name in others if marked.get(name)}

    def is_project_path(self, source: str) -> bool:
        """Whether the path is in the project's directory, or the file gives it relative to that or to `~`."""
        path = Path(os.path.realpath(source))
        inside = self.directory != Path("/") and path.is_relative_to(os.path.realpath(self.directory))
        return inside or path in self._relative_sources

    def relative_name(self, source: str) -> str:
        """Returns the name that a project's path has in every checkout, such as `data` or `../files`. Empty if there is
        none, as for a path that begins with `~`."""
        relative = os.path.relpath(source, self.directory) if source.startswith("/") else ""
        if not relative or not self.is_project_path(source):
            return ""
        is_outside = relative.split("/")[0] == ".."
        return "" if is_outside and relative not in map(os.path.normpath, self._written_sources) else relative

    @cached_property
    def _relative_sources(self) -> set[Path]:
        relative = [os.path.expanduser(source) for source in self._written_sources if not source.startswith("/")]
        return {Path(os.path.realpath(self.directory / path)) for path in relative}

    @cached_property
    def _written_sources(self) -> list[str]:
        """Of the bind mounts, before Compose makes them absolute."""
        done = self._run_compose("config", "--format=json", "--no-path-resolution", directory=self.directory)
        services = {} if done.returncode else _parse(done.stdout.replace("$$", "$")).get("services", {})
        mounts = [mount for service in services.values() for mount in service.get("volumes") or []]
        return [mount["source"] for mount in mounts if mount.get("type") == "bind"]


def _without_log_fields(line: str) -> str:
    match = _MESSAGE.search(line)
    return re.sub(r"\\(.)", r"\1", match[1]) if match else line


def _limit_cpu() -> None:
    """In the child. Unlike a timeout, it also holds after this process was killed, and for a plugin behind the docker
    CLI. It does not count the waits for a pipe, for a remote include, or on a busy machine."""
    with contextlib.suppress(ValueError):  # the user's own limit is lower
        resource.setrlimit(resource.RLIMIT_CPU, (COMPOSE_CPU_S, COMPOSE_CPU_S))


def _describe_silent_end(status: int) -> str:
    how = f"was killed by signal {-status}" if status < 0 else f"exited with status {status} and no message"
    return (
        f"cannot read the Compose file: Compose {how}. It may have run out of memory, or used more than "
        f"{COMPOSE_CPU_S} s of CPU time. Look for a very large env file, or for YAML anchors that expand many times"
    )


def _parse(printed: str) -> Any:
    try:
        return userfiles.check_document(json.loads(printed))
    except RecursionError:
        raise InvalidArgument(userfiles.TOO_DEEP) from None


def references_in(config: Mapping[str, Any]) -> dict[str, list[Reference]]:
    """By service key, from the output of `docker compose config`."""
    by_service = {}
    for key, service in config.get("services", {}).items():
        labels = (service.get("labels") or {}) | ((service.get("deploy") or {}).get("labels") or {})
        by_service[key] = list(references.find_in_labels({name: str(value) for name, value in labels.items()}))
    return by_service


def contains_home(path: str) -> bool:
    """Whether the path is the user's home directory, or one above it."""
    return Path(os.path.realpath(os.path.expanduser("~"))).is_relative_to(os.path.realpath(path))
