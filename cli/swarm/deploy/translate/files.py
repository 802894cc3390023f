"""Secrets and configs. Their data cannot change, so each name ends with a version made from the data. Pure."""

from __future__ import annotations

import hashlib
import hmac
import re
from typing import Final

from msgspec.structs import replace

from api.rules import secretenv
from api.rules.references import KEYED, compute_fingerprint
from api.types.secret import DependencySpec, Kind
from api.types.swarm import ConfigReference, Driver, FileTarget, SecretReference
from cli.swarm.deploy.model import SOURCE, STACK, Copy, File, Workstation
from cli.swarm.deploy.translate.document import Section

VERSION_DIGITS: Final = 12
NAME_MAX: Final = 64
AS_VARIABLE: Final = "env:"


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
            name = f"{self._stack}_{re.sub(r'[^a-zA-Z0-9_.-]', '-', path.rpartition('/')[2])}"
            self.used[kind, path] = self._make_versioned_file(kind, name, copy.data, {}, "", copy.version)
        return self.used[kind, path].spec.name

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
        data = (
            self._workstation.read(declared.text("file"))
            if content is None
            else content.encode(errors="surrogateescape")
        )
        if not data:
            raise declared.invalid_key_error(
                "",
                f"it is empty, and a swarm stores no empty {kind}. If it is unused, give it any value, such as a "
                "line break, or remove it from the service",
            )
        return self._make_versioned_file(
            kind, name, data, declared.get_pairs("labels"), declared.text("template_driver")
        )

    def _make_versioned_file(
        self, kind: Kind, name: str, data: bytes, labels: dict[str, str], templating: str, version: bytes = b""
    ) -> File:
        digest = hashlib.sha256(repr((name, sorted(labels.items()), templating)).encode() + (version or data)).digest()
        labels = labels | {STACK: self._stack, SOURCE: name}
        full_name = self._unkeyed_name(kind, name, digest)
        if not full_name:
            # Readers see the name. Without the key they cannot test a guess of the data against it.
            full_name = _with_version(name, hmac.digest(self._workstation.versioning.key, digest, "sha256"))
            labels[KEYED] = "true"
        spec = DependencySpec(
            name=full_name,
            labels=labels,
            data=data,
            templating=Driver(name=templating) if templating else None,
        )
        versioning = self._workstation.versioning
        return File(
            kind, replace(spec, name=versioning.names.get(compute_fingerprint(versioning.key, kind, spec), full_name))
        )

    def _unkeyed_name(self, kind: Kind, name: str, digest: bytes) -> str:
        """The name that 0.3.1 gives this data, if there is no key or such an object exists: a new name for the same
        data would replace the tasks. Empty otherwise."""
        versioning = self._workstation.versioning
        if versioning.key and not versioning.unkeyed:
            return ""
        if kind == "secret":
            digest = hashlib.scrypt(digest, salt=self._workstation.salt, n=1 << 14, r=8, p=1)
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
