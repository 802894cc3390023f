"""Compares the checkout of a deployment with that of the live one: its repository, and its untracked files."""

import getpass
import hashlib
import os
import socket
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from api.client.target import Target
from api.types.stacks import Origin, RevisionView, SetVariable, StackHistory
from api.types.swarm import ServiceSpec
from cli.swarm.common import git
from cli.swarm.common.compose import Project
from cli.swarm.deploy.checks import privatevalues
from cli.swarm.deploy.checks.privatevalues import SECRET, PrivateField
from cli.swarm.deploy.masking import select_private
from cli.swarm.deploy.model import Stack, service_name
from cli.swarm.deploy.notes import Loss
from cli.swarm.deploy.swarm import Json

SEVERAL: Final = "several"
"""As `Origin.checkout`: no single clone has all the live values, so each one is compared."""


def find_last_from_file(history: StackHistory) -> RevisionView | None:
    """A rollback has the origin of its target."""
    good = (revision for revision in reversed(history.revisions) if revision.result.is_good)
    return next((revision for revision in good if revision.origin.files), None)


def identify(target: Target, directory: Path) -> str:
    """Returns `Origin.checkout`. CI has another host and directory for each job, but the same certificate."""
    facts = [os.fsencode(text) for text in (_name_user(), socket.gethostname(), os.path.realpath(directory))]
    if target.tls is not None:
        with suppress(OSError):
            facts = [(target.tls.directory / "cert.pem").read_bytes()]
    return hashlib.sha256(b"\0".join(facts)).hexdigest()[:16]


def _name_user() -> str:
    with suppress(KeyError, OSError):  # a CI container may have no entry for its user
        return getpass.getuser()
    return str(os.getuid())


class CheckoutCheck:
    """For one deployment. It collects `losses`, and completes `origin`."""

    def __init__(
        self, project: Project, stack: Stack, present: Mapping[str, ServiceSpec], history: StackHistory, origin: Origin
    ) -> None:
        self._project, self._stack, self._present, self._history = project, stack, present, history
        self._last = find_last_from_file(history) if present else None
        self.origin = origin
        self.losses: list[Loss] = []

    def compare_repository(self, *, has_commit: bool) -> None:
        """A clone that does not know its first commits, such as a shallow one, passes the live ones on."""
        own = git.list_root_commits(self._project.directory) if has_commit else []
        live = self._last.origin.root_commits if self._last is not None else []
        if own and live and set(own).isdisjoint(live):
            self.losses.append(
                Loss(
                    f"{self._stack.name} was deployed from another git repository, whose services this one replaces, "
                    "and whose data it gets. For a separate site, choose another name: shoal deploy NAME"
                )
            )
        self.origin = replace(self.origin, root_commits=own or live)

    def compare_private_values(
        self, config: Json, variables: Sequence[SetVariable], values: Mapping[str, str], target: Target
    ) -> None:
        """For a stack without stored values. `variables` and `values`: those of this deployment."""
        last, stack = self._last, self._stack
        fields = self._list_fields(config, variables)
        recorded: dict[str, list[str]] = {}
        for field in sorted({(field.service, field.name) for field in fields}):
            recorded.setdefault(field[0], []).append(field[1])
        unselected = {spec.name for spec in stack.unselected}
        if last is not None:
            recorded |= {name: names for name, names in last.origin.private_fields.items() if name in unselected}
        planned = {service.spec.name: service.spec for service in stack.services}
        self.origin = replace(
            self.origin,
            checkout=identify(target, self._project.directory),
            private_fields=recorded,
            value_spans=privatevalues.locate_values(fields, planned, values),
        )
        if last is None or self._is_same_checkout(last, target):
            return
        # What the live deployment has read from such a file, unless the shell sets it now.
        live = [
            one for one in self._history.variables or () if one.service or not self._project.is_in_environment(one.name)
        ]
        fields = self._list_fields(config, live)
        values = self._project.variables({field.variable for field in fields} - {""})
        replaced = list(privatevalues.find_replaced(fields, self._present, planned, values))
        self.losses += privatevalues.describe_other_clone(replaced, self._find_owner(last))
        # The other services keep the values of the earlier clone. Release 0.10.0 has recorded neither it nor them.
        if unselected and (not last.origin.checkout or unselected & last.origin.private_fields.keys()):
            self.origin = replace(self.origin, checkout=SEVERAL if replaced else last.origin.checkout or SEVERAL)

    def _find_owner(self, last: RevisionView) -> str:
        """Another user may have deployed selected services since."""
        if last.origin.checkout in ("", SEVERAL):
            return last.user
        return next(one.user for one in self._history.revisions if one.origin.checkout == last.origin.checkout)

    def _is_same_checkout(self, last: RevisionView, target: Target) -> bool:
        if last.origin.checkout:
            return last.origin.checkout == self.origin.checkout
        return target.tls is not None or last.user == f"{_name_user()}@{socket.gethostname()}"  # all that 0.10.0 stores

    def _list_fields(self, config: Json, variables: Sequence[SetVariable]) -> set[PrivateField]:
        root = self._project.directory
        secrets = {
            key: os.path.relpath(declared["file"], root)
            for key, declared in config.get("secrets", {}).items()
            if (declared or {}).get("file")
        }
        untracked = _find_untracked(root, {*secrets.values(), *(variable.file for variable in variables)} - {""})
        fields = set(self._iter_secrets(config, {key for key, file in secrets.items() if file in untracked}))
        if private := [variable for variable in variables if variable.file in untracked]:
            fields |= privatevalues.list_variable_fields(self._stack.name, self._project.read_templates(), private)
        return fields

    def _iter_secrets(self, config: Json, keys: set[str]) -> Iterator[PrivateField]:
        """Those that the services have in this deployment. To drop one is an edit of the Compose file."""
        names = {SECRET + config["secrets"][key].get("name", service_name(self._stack.name, key)) for key in keys}
        for service in self._stack.services:
            used = (name for name in names if privatevalues.read_field(service.spec, name))
            yield from (PrivateField(service.spec.name, name) for name in used)


def list_private_values(
    project: Project, config: Json, variables: Sequence[SetVariable], values: Mapping[str, str]
) -> set[str]:
    """Returns the values that git does not have: those from untracked files, and from the shell, as in CI."""
    untracked = _find_untracked(project.directory, {variable.file for variable in variables} - {""})
    found = []
    for variable in variables:
        if not variable.file or variable.file in untracked:
            source = values
            if variable.service:
                source = config["services"].get(variable.service, {}).get("environment") or {}
            found.append((variable.name, source.get(variable.name)))
    return select_private(found)


def _find_untracked(root: Path, names: set[str]) -> set[str]:
    """Each is looked up in its own directory, which may be above the project's."""
    paths = {name: Path(os.path.normpath(root / name)) for name in names}
    tracked = {
        directory / name
        for directory in {path.parent for path in paths.values()}
        for name in git.list_tracked(directory)
    }
    return {name for name, path in paths.items() if path not in tracked}
