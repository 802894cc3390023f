"""A stack's stored values (docs/design/values.md): the record, and the bodies of `/swarm/stacks/{name}/values`.

A stack's certificate may have written any part of them. Each part that can steer a client therefore has a field
`certificate`, which the leader fills in for such a client. It is empty for an administrator.
"""

from __future__ import annotations

import enum
from typing import Final

from api.types.base import Api, Record, Spec
from api.types.objects import Meta

ALL_NAMES: Final = "*"
"""In `ServiceUses.deferred`."""


class Value(Spec, frozen=True, kw_only=True):
    """One version of a variable or of a secret's file."""

    file: str
    """Relative to the project."""
    name: str = ""
    """The variable. Empty: the value is the whole file."""
    data: bytes | None = None
    """None: it was unset."""
    is_template: bool = False
    """It has a placeholder of the swarm, such as `{{.Task.Slot}}`, which was expanded before the import too."""
    user: str = ""
    certificate: str = ""
    time: int = 0
    revision: int = 0
    """The revision that has rolled it out, if it was written by one."""
    overrides: bool = False
    """The file was imported by its name, and stands in for a tracked one, or for one in a copied path."""

    @property
    def key(self) -> tuple[str, str]:
        return self.file, self.name


class Layout(Spec, frozen=True, kw_only=True):
    """How a deployment reads the project. All paths are relative to it."""

    files: list[str] = []
    """The Compose files."""
    profiles: list[str] = []
    variable_files: list[str] = []
    """The env files that have the variables for the Compose files. Later ones win."""
    tracked: list[str] = []
    """The env files and secret files that git tracked, for a copy of the project that has no repository."""
    certificate: str = ""


class Field(enum.StrEnum):
    """The parts of a service that can get a new value without the project."""

    ENV = "env"
    LABEL = "label"
    CONTAINER_LABEL = "container-label"
    COMMAND = "command"
    ARGS = "args"
    HEALTHCHECK = "healthcheck"
    SECRET = "secret"
    CONFIG = "config"


class Part(Spec, frozen=True, kw_only=True):
    """Of a field's content: literal text, or a value."""

    text: str = ""
    file: str = ""
    """Empty with a name: the variable is looked up in `Layout.variable_files`."""
    name: str = ""
    if_unset: str | None = None
    """What stands here without the value. None: only the project can tell."""
    if_empty: str | None = None
    """The same for an empty value."""
    is_optional: bool = False
    """Without the value, the service does not have this field."""
    is_word: bool = False
    """Compose splits the text around it as a shell does, so only a plain word arrives unchanged."""

    @property
    def is_value(self) -> bool:
        return bool(self.file or self.name)


class Use(Spec, frozen=True, kw_only=True):
    """A field of a service that is made from stored values."""

    field: Field
    key: str
    """The name of the variable or label, the position of the word, or the secret's name without its version."""
    parts: list[Part] = []
    certificate: str = ""


class EnvFileUse(Spec, frozen=True, kw_only=True):
    """A service's `env_file`. The service also gets the variables that are added to that file later."""

    file: str
    listed: list[str] = []
    """The names that the file had. Each has a `Use`, unless the service gets it from elsewhere."""
    taken: list[str] = []
    """The service's other variables. Only the project can tell whether the file would override one of them."""
    certificate: str = ""


class CopyUse(Spec, frozen=True, kw_only=True):
    """A file or directory of the project that a service has as a copy."""

    target: str
    name: str
    """Of the secret or config."""
    untracked: dict[str, str] = {}
    """The files that git did not track: by the path in the copy, the path in the project, if they have one."""
    certificate: str = ""


class ServiceUses(Spec, frozen=True, kw_only=True):
    fields: list[Use] = []
    env_files: list[EnvFileUse] = []
    deferred: list[str] = []
    """The variables and files whose change reaches the service only with a deployment."""
    copies: list[CopyUse] = []
    unstored: list[str] | None = None
    """The private env files and secret files that the service names, and that the swarm does not store.
    None: a client of release 0.7.0 has read the project."""

    @property
    def read_files(self) -> set[str]:
        """The stored files that it has as env files or secrets."""
        in_fields = {part.file for use in self.fields for part in use.parts if part.file}
        return in_fields | {env_file.file for env_file in self.env_files}


UNKNOWN_USES: Final = ServiceUses(deferred=[ALL_NAMES])


class Move(Spec, frozen=True, kw_only=True):
    """Of a stored file, or of a recorded Compose file."""

    old: str
    new: str

    def apply(self, file: str) -> str:
        return self.new if file == self.old else file


class Rename(Record, frozen=True, kw_only=True):
    """A move that applies to the uses of the revisions before it."""

    move: Move
    token: str = ""
    """Of the lock under which it was made, so that its request can be repeated."""
    until: int = 0
    time: int = 0
    """The number and the time of the last revision before it."""


class StackValues(Record, frozen=True, kw_only=True):
    id: str
    """The stack's name."""
    meta: Meta = Meta()
    layout: Layout = Layout()
    env_files: list[str] = []
    """Those that are stored, also without a variable."""
    values: list[Value] = []
    """All versions, the oldest first."""
    uses: dict[str, ServiceUses] = {}
    """By service. They stand in for those of the revisions up to `uses_until`, and of any that has none."""
    uses_until: int = 0
    renames: list[Rename] = []
    """The oldest first."""


class ValuesBody(Api, kw_only=True):
    token: str = ""
    """Of the stack's lock."""
    values: list[Value] = []
    env_files: list[str] = []
    layout: Layout | None = None
    uses: dict[str, ServiceUses] | None = None
    """This and the layout come with an import."""
    move: Move | None = None
    removed_files: list[str] = []
    """Env files whose variables are all unset after this request."""


class DirectoryView(Api, kw_only=True):
    """Of the archive of a copied directory."""

    version: bytes = b""
    """A digest of everything but the times."""
    portable_version: bytes = b""
    """The same, without the owners and modes that git does not keep."""
    files: list[str] = []
    """Their paths in it, up to a bound."""
    readable: list[str] = []
    """The files and directories that everyone may read, up to the same bound. `.` is the directory itself."""


class ValuesView(Api, kw_only=True):
    layout: Layout = Layout()
    env_files: list[str] = []
    values: list[Value] = []
    """As in `StackValues`. In a listing, each value that is set has empty data."""
    uses: dict[str, ServiceUses] = {}
    """By service, for the present services or for the requested revision. A listing has none."""
    certificate: str = ""
    """That of the client that has asked."""
    directories: dict[str, DirectoryView] = {}
    """By the name of its secret, each copied directory of the present services."""
