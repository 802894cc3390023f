"""Puts stored values into specs, without the project. Pure.

A word of a command must have one of the stored versions, because its position alone says too little.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

import msgspec

from api.rules.labels.accesscontrol import password_files
from api.rules.labels.references import KEYED, files_of, is_version_of
from api.types.secret import DependencySpec, Kind
from api.types.swarm import ServiceSpec
from api.types.values import ALL_NAMES, EnvFileUse, Field, Part, ServiceUses, Use
from cli.swarm.deploy.model import SOURCE, STACK, File, Versioning
from cli.swarm.deploy.translate.files import make_version
from cli.swarm.deploy.values import templates, trust
from cli.swarm.deploy.values.fields import FILES, read_fields, with_fields, with_file
from cli.swarm.deploy.values.stored import Key, Stored, is_compose_setting


class Versions(msgspec.Struct, frozen=True, kw_only=True):
    """The secrets and configs that deployments have created for a stack."""

    stack: str
    versioning: Versioning
    specs: Mapping[tuple[str, str], DependencySpec]
    """By kind and name, without data."""
    ids: Mapping[tuple[str, str], str]


class Patch:
    """The specs with the present content of some values."""

    def __init__(
        self,
        specs: Sequence[ServiceSpec],
        keys: Collection[Key],
        stored: Stored,
        versions: Versions,
        present: Sequence[ServiceSpec],
    ) -> None:
        """`stored`: with the uses of `specs`. `present`: the services as they run."""
        self._keys = set(keys)
        self._stored = stored
        self._versions = versions
        self._present = {spec.name: spec for spec in present}
        self.new_files: list[File] = []
        """The secrets and configs of `specs` that may not exist yet."""
        self.users: dict[Key, set[str]] = {}
        """The services that use each value."""
        self.unapplied: dict[Key, set[str]] = {}
        """Those of them into which it cannot be put."""
        self.unknown = [spec.name for spec in specs if spec.name not in stored.uses]
        """The services that no client has read from the project since the import. They stay as they are."""
        self.specs = [self._patch(spec, stored.uses.get(spec.name, ServiceUses())) for spec in specs]

    def _patch(self, spec: ServiceSpec, uses: ServiceUses) -> ServiceSpec:
        # Such a file may have been imported after the deployment that has copied it.
        copied = [file for copy in uses.copies for file in copy.untracked.values() if self._stored.overrides(file)]
        for file, name in self._keys:
            if not {ALL_NAMES, file, name}.isdisjoint([*uses.deferred, *copied]) and not is_compose_setting(name):
                self._record({(file, name)}, spec, is_applied=False)
        added = [use for env_file in uses.env_files for use in self._list_added(env_file, uses, spec)]
        for use in (*uses.fields, *added):
            keys = self._keys & self._stored.keys_in(use)
            if not keys:
                continue
            try:
                patched = self._fill_file(use, spec) if use.field in FILES else self._fill_text(use, spec)
                self._require_trust(use, spec, patched)
            except templates.NeedsProject:
                self._record(keys, spec, is_applied=False)
            else:
                self._record(keys, spec, is_applied=True)
                spec = patched
        return spec

    def _record(self, keys: Iterable[Key], spec: ServiceSpec, *, is_applied: bool) -> None:
        for key in keys:
            self.users.setdefault(key, set()).add(spec.name)
            if not is_applied:
                self.unapplied.setdefault(key, set()).add(spec.name)

    def _list_added(self, env_file: EnvFileUse, uses: ServiceUses, spec: ServiceSpec) -> Iterator[Use]:
        """Yields a use for each variable that the file has got since a client last read the project."""
        others = [other.file for other in uses.env_files if other is not env_file]
        for file, name in sorted(self._keys):
            if file != env_file.file or not name or name in env_file.listed:
                continue
            if name in env_file.taken or any((other, name) in self._stored.latest for other in others):
                if not _passes_on(uses, name, file in self._stored.layout.variable_files):
                    self._record({(file, name)}, spec, is_applied=False)
                continue
            part = Part(file=file, name=name, if_empty="", is_optional=True)
            yield Use(field=Field.ENV, key=name, parts=[part], certificate=env_file.certificate)

    def _fill_text(self, use: Use, spec: ServiceSpec) -> ServiceSpec:
        # The field's other values may have a hot fix, or a stored version that waits for a deployment.
        use = templates.with_other_values(use, self._keys, self._stored)
        if not templates.has_form(use, read_fields(spec).get((use.field, use.key)), self._stored):
            raise templates.NeedsProject
        return with_fields(spec, {(use.field, use.key): templates.fill_text(use, self._stored)})

    def _fill_file(self, use: Use, spec: ServiceSpec) -> ServiceSpec:
        kind: Kind = "secret" if use.field is Field.SECRET else "config"
        old = [
            self._versions.specs[file]
            for file in sorted(files_of(spec) & self._versions.specs.keys())
            if file[0] == kind
        ]
        old = [version for version in old if version.labels[SOURCE] == use.key]
        data = templates.fill(use, self._stored)
        if not old or not data:
            raise templates.NeedsProject
        labels = {name: value for name, value in old[0].labels.items() if name not in (STACK, SOURCE, KEYED)}
        wanted = DependencySpec(name=use.key, labels=labels, data=data, templating=old[0].templating)
        file = make_version(self._versions.stack, self._versions.versioning, kind, wanted)
        self.new_files.append(file)
        known_id = self._versions.ids.get((kind, file.spec.name), "")
        for version in old:
            spec = with_file(spec, kind, version.name, file.spec.name, known_id)
        return spec

    def _require_trust(self, use: Use, spec: ServiceSpec, patched: ServiceSpec) -> None:
        """As `trust.find_privilege_choices`. A stack's certificate may also have written the use itself."""
        if not self._stored.is_admin or not trust.needs_grants(use, spec):
            return
        keys = self._stored.keys_in(use)
        is_foreign = bool(use.certificate) or any(value.key in keys for value in trust.foreign_values(self._stored))
        live = self._present.get(spec.name, ServiceSpec())
        if use.field in FILES:
            is_live = files_of(patched) - files_of(spec) <= files_of(live)
        else:
            field = use.field, use.key
            is_live = read_fields(patched).get(field) in (read_fields(spec).get(field), read_fields(live).get(field))
        if is_foreign and not is_live:
            raise templates.NeedsProject


def _passes_on(uses: ServiceUses, name: str, is_variable_file: bool) -> bool:
    """Whether `environment` makes the service's variable from the one of the same name. That key overrides any env
    file, and has a use of its own."""
    return is_variable_file and any(
        use.field is Field.ENV and use.key == name and any(part.name == name and not part.file for part in use.parts)
        for use in uses.fields
    )


def find_password_files(specs: Iterable[ServiceSpec], stored: Stored) -> dict[Key, set[str]]:
    """Returns the values of htpasswd files, each with the services that use it. They never go back, so that a removed
    user does not regain access."""
    users: dict[Key, set[str]] = {}
    for spec in specs:
        for use in stored.uses.get(spec.name, ServiceUses()).fields:
            is_used = any(is_version_of(reference.name, use.key) for reference in password_files(spec))
            if use.field is Field.SECRET and is_used:
                for key in stored.keys_in(use):
                    users.setdefault(key, set()).add(spec.name)
    return users
