"""The secrets, configs and services that a spec names in its labels. Pure."""

import hmac
import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Final, NamedTuple

from api.rules.labels import secretenv
from api.types.labels import BACKUP_SECRET
from api.types.secret import DependencySpec
from api.types.swarm import ServiceSpec
from api.types.swarm_views import SpecView

VERSION_OF: Final = "com.docker.stack.source"
"""On a secret or config that `shoal deploy` has created: its name without the version."""
KEYED: Final = "com.docker.stack.keyed"
"""On those of them whose version was made with the swarm's secret key."""
_HTTP_OPTION: Final = re.compile(r"shoal\.http\.(?:route\.[^.]+\.)?([^.]+)")
_HTTP_VALUES: Final = {
    "basic-auth": ("secret", re.compile(r"(secret:)(.+)()")),
    "tls": ("secret", re.compile(r"(secret:|dns:)(.+)()")),
    "maintenance-page": ("config", re.compile(r"(config:)(.+)()")),
    "forward-auth": ("service", re.compile(r"(service:)([^/]+)(/.*)")),
}


class Reference(NamedTuple):
    label: str
    kind: str
    """`secret`, `config` or `service`."""
    name: str
    before: str = ""
    after: str = ""
    """The parts of the label's value around the name."""

    def value_with(self, name: str) -> str:
        return f"{self.before}{name}{self.after}"


def find_in_labels(labels: Mapping[str, str]) -> Iterator[Reference]:
    for label, value in labels.items():
        if label == BACKUP_SECRET or label.startswith(secretenv.PREFIX):
            yield Reference(label, "secret", value)
        elif (option := _HTTP_OPTION.fullmatch(label)) and option[1] in _HTTP_VALUES:
            kind, pattern = _HTTP_VALUES[option[1]]
            if match := pattern.fullmatch(value):
                yield Reference(label, kind, match[2], match[1], match[3])


def files_of(spec: ServiceSpec) -> set[tuple[str, str]]:
    """The kind and name of each secret and config that the spec mounts, or names in a label."""
    container = spec.task_template.container_spec
    files = {("secret", secret.secret_name) for secret in container.secrets}
    files |= {("config", config.config_name) for config in container.configs}
    return files | {(named.kind, named.name) for named in find_in_labels(spec.labels) if named.kind != "service"}


def is_version_of(name: str, source: str) -> bool:
    """A long name is shortened before it gets its version."""
    return source.startswith(name.rpartition("-")[0])


def unkeyed_names(stored: Iterable[SpecView]) -> list[str]:
    """Of the secrets or configs whose names let a reader test a guess of their data."""
    labels = {view.spec["Name"]: view.spec.get("Labels") or {} for view in stored}
    return sorted(name for name in labels if VERSION_OF in labels[name] and KEYED not in labels[name])


def compute_fingerprint(key: bytes, kind: str, spec: DependencySpec) -> str:
    """Of everything in a secret or config but its name."""
    templating = spec.templating.name if spec.templating is not None else ""
    return hmac.digest(key, repr((kind, sorted(spec.labels.items()), templating)).encode() + spec.data, "sha256").hex()
