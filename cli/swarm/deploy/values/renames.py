"""Refuses a project in which a service names an unstored private file in place of a stored one.

A value is known by its file's path. After a rename, a service would lose the stored values, or get those of an outdated
local copy. Only the user knows whether both names mean one file, so nothing is moved here.
"""

import os
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from difflib import SequenceMatcher
from pathlib import Path
from typing import Final, NamedTuple

from api.errors import InvalidArgument
from api.types.values import ServiceUses
from cli import output
from cli.swarm.common import envfiles, git
from cli.swarm.deploy.model import Stack, service_name
from cli.swarm.deploy.notes import Removal
from cli.swarm.deploy.values.checkout import Checkout
from cli.swarm.deploy.values.requests import format_command
from cli.swarm.deploy.values.stored import Stored

PULL: Final = "If your clone is outdated, run git pull first"


class Replacement(NamedTuple):
    old: str
    """The stored file."""
    new: Path
    is_certain: bool = True
    """False: the service may have named the new file all along, and only drop the old one."""


def list_unstored(checkout: Checkout, key: str) -> list[str]:
    """Returns `ServiceUses.unstored` for a service of the Compose file."""
    paths = [*checkout.sources.env_files_of(key), *checkout.sources.secret_files_of(key)]
    return sorted(os.path.relpath(path, checkout.root) for path in _find_unstored(checkout, paths))


def find_replacements(checkout: Checkout) -> Iterator[Replacement]:
    stored, sources = checkout.stored, checkout.sources
    keys = {service_name(checkout.stack, key): key for key in sources.services}
    env_files = {file for file in stored.view.env_files if stored.variables_of(file)}
    secret_files = set(stored.secret_files()) - _list_named(checkout)
    for name, key in keys.items():
        kinds = (env_files, sources.env_files_of(key)), (secret_files, sources.secret_files_of(key))
        for files, paths in kinds:
            if name in stored.uses:
                yield from _find_in_running(checkout, stored.uses[name], files, paths)
            elif _is_enabled(checkout, key):
                yield from _find_in_new(checkout, files, paths)


def _is_enabled(checkout: Checkout, key: str) -> bool:
    service = checkout.sources.services[key]
    is_in_profile = not service.profiles or not {"*", *service.profiles}.isdisjoint(checkout.profiles)
    return is_in_profile and not service.is_template


def _find_in_running(
    checkout: Checkout, uses: ServiceUses, files: set[str], paths: Sequence[Path]
) -> Iterator[Replacement]:
    dropped = (files & uses.read_files) - set(map(checkout.name_of, paths))
    if dropped:
        # An optional file that the service has always done without takes no file's place.
        unstored = _find_unstored(checkout, paths)
        added = [path for path in unstored if os.path.relpath(path, checkout.root) not in (uses.unstored or ())]
        for pair in _pair(checkout, dropped, added):
            yield pair._replace(is_certain=uses.unstored is not None or _must_be_new(checkout, pair))


def _must_be_new(checkout: Checkout, pair: Replacement) -> bool:
    """Release 0.7.0 has not recorded the unstored files, but it has deployed no service without a required one."""
    if checkout.name_of(pair.new) is None:
        return pair.new.name == Path(pair.old).name
    return checkout.sources.is_required(pair.new)


def _find_in_new(checkout: Checkout, files: set[str], paths: Sequence[Path]) -> Iterator[Replacement]:
    """For a service that does not run, such as a renamed one. No record says which files it had, so only one counts
    that the project no longer names, and that has the same name or one of the same variables."""
    for old in sorted(files - _list_named(checkout)):
        for path in _find_unstored(checkout, paths):
            if path.name == Path(old).name or envfiles.read_names(path) & checkout.stored.variables_of(old).keys():
                yield Replacement(old, path)


def _list_named(checkout: Checkout) -> set[str | None]:
    return set(map(checkout.name_of, [*checkout.env_files(), *checkout.sources.secret_files.values()]))


def _find_unstored(checkout: Checkout, paths: Sequence[Path]) -> list[Path]:
    """Also those above the project's root, where the stored files seem to be after a Compose file has moved down."""
    unstored = [path for path, name in checkout.find_private(paths).items() if checkout.stored.content_of(name) is None]
    top = git.find_top(checkout.root) or Path.cwd()
    return [*unstored, *(path for path in checkout.find_private_outside(paths) if path.is_relative_to(top))]


def _pair(checkout: Checkout, dropped: Collection[str], added: Sequence[Path]) -> Iterator[Replacement]:
    """The most similar files first. That only chooses the advice."""

    def similarity(pair: Replacement) -> tuple[int, bool, float]:
        shared = envfiles.read_names(pair.new) & checkout.stored.variables_of(pair.old).keys()
        return (
            len(shared),
            checkout.sources.is_required(pair.new),
            SequenceMatcher(None, Path(pair.old).name, pair.new.name).ratio(),
        )

    pairs = [Replacement(old, new) for old in sorted(dropped) for new in added]
    while pairs:
        best = max(pairs, key=similarity)
        yield best
        pairs = [pair for pair in pairs if pair.old != best.old and pair.new != best.new]


def refuse_replacements(checkout: Checkout, replacements: Iterable[Replacement], *, is_import: bool = False) -> None:
    """Raises InvalidArgument if any is certain, or if an import would store its local file. Warns about the others."""
    found = []
    for old, new, is_certain in dict.fromkeys(replacements):
        name = checkout.name_of(new)
        if is_certain or (is_import and name and new.exists()):
            found.append((old, new))
        elif name:
            move = format_command("mv", checkout.stack, old, name)
            output.warn(f"a service loses the stored {old}. If it was renamed to {name}, keep its values: {move}")
    if not found:
        return
    lines = ["nothing was changed, because the project names private files in place of stored ones:"]
    lines += [f"  {os.path.relpath(new, checkout.root)} in place of {old}" for old, new in found]
    lines.append(PULL)
    if outside := [new for _, new in found if checkout.name_of(new) is None]:
        lines.append(_advise_root(checkout, outside))
    else:
        for old, new in found:
            # Another service would lose a file that it still names.
            if checkout.root / old not in checkout.sources.service_files:
                move = format_command("mv", checkout.stack, old, checkout.name_of(new) or "")
                lines.append(f"If {old} was renamed, keep its values: {move}")
        paths = dict.fromkeys(os.path.relpath(new) for _, new in found)
        lines.append(f"To store the local values instead, run {checkout.format_import(paths)}")
        lines.append(
            "Remove a replaced file with shoal env unset FILE after that, so that no older clone can deploy it"
        )
    lines.append("To drop a stored file, deploy once without the other one")
    raise InvalidArgument("\n".join(lines))


def describe_older_files(stored: Stored, uses: Mapping[str, ServiceUses]) -> Iterator[str]:
    """A renamed file that was imported under its new name stays stored under the old one too, and an outdated clone
    names that. It is no refusal, because a service may switch between two stored files on purpose."""
    changed_at: dict[str, int] = {}
    for value in stored.latest.values():
        changed_at[value.file] = max(changed_at.get(value.file, 0), value.time)
    for name in sorted(uses.keys() & stored.uses.keys()):
        live, planned = stored.uses[name].read_files, uses[name].read_files
        dropped = sorted(live - planned)
        newest = max((changed_at.get(file, 0) for file in dropped), default=0)
        if older := [file for file in sorted(planned - live) if changed_at.get(file, newest) < newest]:
            yield Removal(
                f"{name}: gets the stored {', '.join(older)} in place of {', '.join(dropped)}. Those values are older, "
                f"and may be revoked. {PULL}"
            )


def describe_unused_files(checkout: Checkout, stack: Stack, uses: Mapping[str, ServiceUses]) -> Iterator[str]:
    """Compares whole stacks, so it also names a file whose service or mount was renamed together with it."""
    stored = checkout.stored
    planned = [*uses.values(), *(stored.uses.get(spec.name, ServiceUses()) for spec in stack.unselected)]
    for file in sorted(_list_files(stored.uses.values()) - _list_files(planned) - _list_named(checkout)):
        if stored.content_of(file):
            move = format_command("mv", checkout.stack, file, "NEW")
            yield Removal(f"the services lose the stored {file}. If it was renamed, keep it with {move}")


def _list_files(services: Iterable[ServiceUses]) -> set[str]:
    files: set[str] = set()
    for uses in services:
        files.update(uses.read_files, *(copy.untracked.values() for copy in uses.copies))
    return files


def _advise_root(checkout: Checkout, outside: Sequence[Path]) -> str:
    root = os.path.commonpath([checkout.root, *outside])
    recorded, present = checkout.stored.layout.files[0], os.path.relpath(checkout.files[0], root)
    if recorded == present:
        return f"Run the command in {root}"
    return f"If the Compose file has moved, run {format_command('mv', checkout.stack, recorded, present)}"
