"""Secrets and configs. Their data cannot change, so each name ends with a version made from the data. Pure."""

import hashlib
import hmac
import re
from typing import Final

from msgspec.structs import replace

from api.rules.labels import secretenv
from api.rules.labels.references import KEYED, compute_fingerprint, files_of
from api.types.secret import DATA_BYTES, DependencySpec, Kind
from api.types.swarm import ConfigReference, Driver, FileTarget, SecretReference
from cli.swarm.common import userfiles
from cli.swarm.deploy.model import SOURCE, STACK, Copy, File, Versioning, Workstation
from cli.swarm.deploy.translate.document import Section

VERSION_DIGITS: Final = 12
NAME_MAX: Final = 64
AS_VARIABLE: Final = "env:"
_INSTEAD: Final = {
    "secret": "Encrypt the file, and keep only its key in the secret",
    "config": "COPY it into the image",
}


class Files:
    """Those of one stack. Only what a service uses is read."""

    def __init__(self, stack: str, document: Section, workstation: Workstation) -> None:
        self._stack, self._workstation = stack, workstation
        self._declared = {"secret": document.get("secrets", {}), "config": document.get("configs", {})}
        self._document = document
        self.used: dict[tuple[Kind, str], File] = {}

    def references_of_service(self, service: Section) -> tuple[list[SecretReference], list[ConfigReference]]:
        secrets = [
            SecretReference(
                secret_name=self._resolve_name("secret", secret), file=_translate_target(secret, "/run/secrets/")
            )
            for secret in service.get_sections("secrets")
            if not secret.text("target").startswith(AS_VARIABLE)
        ]
        configs = [
            ConfigReference(config_name=self._resolve_name("config", config), file=_translate_target(config, "/"))
            for config in service.get_sections("configs")
        ]
        return secrets, configs

    def variables(self, service: Section) -> dict[str, str]:
        """The labels for a service's secrets with `target: env:NAME`."""
        labels: dict[str, str] = {}
        for reference in service.get_sections("secrets"):
            if (target := reference.text("target")).startswith(AS_VARIABLE):
                labels[secretenv.PREFIX + target.removeprefix(AS_VARIABLE)] = self._resolve_name("secret", reference)
        return labels

    def name_of_path(self, kind: Kind, path: str, copy: Copy) -> str:
        """The name of a secret or config with the content of a project's file or directory."""
        if (kind, path) not in self.used:
            spec = DependencySpec(name=self._name_without_version(path), data=copy.data)
            self.used[kind, path] = make_version(self._stack, self._workstation.versioning, kind, spec, copy.version)
        return self.used[kind, path].spec.name

    def has_live_copy(self, path: str) -> bool:
        """Whether a present service has any version of the object that `name_of_path` names."""
        prefix = _with_version(self._name_without_version(path), b"")
        names = (name for spec in self._workstation.paths.present.values() for _, name in files_of(spec))
        return any(name[:-VERSION_DIGITS] == prefix for name in names)

    def _name_without_version(self, path: str) -> str:
        return f"{self._stack}_{re.sub(r'[^a-zA-Z0-9_.-]', '-', path.rpartition('/')[2])}"

    def name_of_key(self, kind: Kind, key: str) -> str:
        """The name of a secret or config that the file declares."""
        if (kind, key) not in self.used:
            self.used[kind, key] = self._load_file(kind, key, self._document.section_of(f"{kind}s", key))
        return self.used[kind, key].spec.name

    def _resolve_name(self, kind: Kind, reference: Section) -> str:
        key = reference.text("source")
        if key not in self._declared[kind]:
            raise reference.invalid_key_error("source", f"the file declares no {kind} {key}")
        return self.name_of_key(kind, key)

    def _load_file(self, kind: Kind, key: str, declared: Section) -> File:
        name = declared.text("name", key)
        if declared.get("external"):
            return File(kind, DependencySpec(name=name), external=True)
        content, variable = declared.get("content"), declared.text("environment")
        if content is None and variable and (content := self._workstation.variable(variable)) is None:
            raise declared.invalid_key_error(
                "environment", f"the variable {variable} is not set: export it, or add it to .env"
            )
        try:
            read = self._workstation.read
            data = read(declared.text("file")) if content is None else content.encode(errors="surrogateescape")
        except userfiles.FileTooLarge:
            data = None
        if data is None or len(data) >= DATA_BYTES[kind]:
            raise declared.invalid_key_error(
                "", f"it is too large: a {kind} must be smaller than {DATA_BYTES[kind] // 1024} KiB. {_INSTEAD[kind]}"
            )
        if not data:
            raise declared.invalid_key_error(
                "",
                f"it is empty, and a swarm stores no empty {kind}. If it is unused, give it any value, such as a "
                "line break, or remove it from the service",
            )
        templating = Driver(name=driver) if (driver := declared.text("template_driver")) else None
        spec = DependencySpec(name=name, labels=declared.get_pairs("labels"), data=data, templating=templating)
        return make_version(self._stack, self._workstation.versioning, kind, spec)


def make_version(stack: str, versioning: Versioning, kind: Kind, spec: DependencySpec, version: bytes = b"") -> File:
    """Returns the object that stores `spec`, whose name has no version yet. `version`: as in `Copy`."""
    name, templating = spec.name, spec.templating.name if spec.templating is not None else ""
    description = repr((name, sorted(spec.labels.items()), templating)).encode()
    digest = hashlib.sha256(description + (version or spec.data)).digest()
    labels = spec.labels | {STACK: stack, SOURCE: name}
    full_name = _unkeyed_name(versioning, kind, name, digest)
    if not full_name:
        # Readers see the name. Without the key they cannot test a guess of the data against it.
        full_name = _with_version(name, hmac.digest(versioning.key, digest, "sha256"))
        labels[KEYED] = "true"
    spec = replace(spec, name=full_name, labels=labels)
    known_name = versioning.names.get(compute_fingerprint(versioning.key, kind, spec), full_name)
    return File(kind, replace(spec, name=known_name))


def _unkeyed_name(versioning: Versioning, kind: Kind, name: str, digest: bytes) -> str:
    """The name that 0.3.1 gives this data, if there is no key or such an object exists: a new name for the same data
    would replace the tasks. Empty otherwise."""
    if versioning.key and not versioning.unkeyed:
        return ""
    if kind == "secret":
        digest = hashlib.scrypt(digest, salt=versioning.salt, n=1 << 14, r=8, p=1)
    full_name = _with_version(name, digest)
    return full_name if not versioning.key or (kind, full_name) in versioning.unkeyed else ""


def _with_version(name: str, digest: bytes) -> str:
    return f"{name[: NAME_MAX - VERSION_DIGITS - 1]}-{digest.hex()[:VERSION_DIGITS]}"


def _translate_target(reference: Section, directory: str) -> FileTarget:
    name = reference.text("target") or reference.text("source")
    return FileTarget(
        name=name if name.startswith("/") else directory + name,
        uid=reference.text("uid", "0"),
        gid=reference.text("gid", "0"),
        mode=reference.get_mode("mode", 0o444),
    )
