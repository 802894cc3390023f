"""Which daemon a command addresses. The rules are those of the docker CLI; only the default socket differs."""

import hashlib
import os
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final, NamedTuple
from urllib.parse import SplitResult, urlsplit

import msgspec

from api.errors import InvalidArgument, NotFound
from base import decoding
from base.hostsocket import DEFAULT_HOST

DEFAULT_CONTEXT: Final = "default"
_TLS_VARIABLES: Final = ("DOCKER_TLS", "DOCKER_TLS_VERIFY", "DOCKER_CERT_PATH")


class Tls(NamedTuple):
    directory: Path
    """With ca.pem, cert.pem and key.pem. Each may be missing."""
    verify: bool


class Target(NamedTuple):
    host: str
    """`unix://`, `ssh://` or `tcp://`."""
    context: str = ""
    tls: Tls | None = None
    is_substitute: bool = False
    """The context names another manager of the same swarm."""
    may_prompt: bool = True
    """ssh may ask for a password, or about an unknown host key. Otherwise it fails."""
    login_like: str = ""
    """The `ssh://` URL whose settings in ssh_config apply, if this host has none of its own."""

    @property
    def name(self) -> str:
        return f"{self.host} (docker context {self.context})" if self.context else self.host

    @property
    def is_local(self) -> bool:
        return self.host.startswith("unix://")

    @property
    def path(self) -> str:
        """Of a local daemon's socket."""
        return self.host.removeprefix("unix://")

    @property
    def url(self) -> SplitResult:
        return urlsplit(self.host)

    def at(self, host: str) -> Target | None:
        """Another manager, with this context's certificate. None for an address that the same checks do not cover."""
        try:
            other = _parse_target(host, self.context, self.tls)
        except InvalidArgument:
            return None
        return other._replace(is_substitute=True) if other.url.scheme == self.url.scheme else None

    def environment(self) -> dict[str, str]:
        """For docker commands that must reach the same daemon."""
        others = {name: value for name, value in os.environ.items() if name not in ("DOCKER_HOST", "DOCKER_CONTEXT")}
        if self.is_substitute:  # the docker CLI cannot combine a context with another address
            others = {name: value for name, value in others.items() if name not in _TLS_VARIABLES}
            tls = {"DOCKER_TLS_VERIFY": "1", "DOCKER_CERT_PATH": str(self.tls.directory.absolute())} if self.tls else {}
            return others | tls | {"DOCKER_HOST": self.host}
        return others | ({"DOCKER_CONTEXT": self.context} if self.context else {"DOCKER_HOST": self.host})


def resolve(host: str | None = None, context: str | None = None, environment: Mapping[str, str] = os.environ) -> Target:
    """The first of: `--context`, `-H`, DOCKER_HOST, DOCKER_CONTEXT, the current context, this host's daemon.

    Raises InvalidArgument, or NotFound for an unknown context.
    """
    if host and context:
        raise InvalidArgument("use either --host or --context, not both")
    if host == "" or context == "":  # an unset variable of a script must not select another swarm
        raise InvalidArgument(f"the value of {'--host' if host == '' else '--context'} is empty")
    host = host or environment.get("DOCKER_HOST")
    if not context and not host:
        context = environment.get("DOCKER_CONTEXT") or docker_config(environment).get("currentContext")
    if context and context != DEFAULT_CONTEXT:
        return _target_of_context(str(context), environment)
    verify = bool(environment.get("DOCKER_TLS_VERIFY"))
    directory = Path(environment.get("DOCKER_CERT_PATH") or config_directory(environment))
    return _parse_target(
        host or DEFAULT_HOST, "", Tls(directory, verify) if verify or environment.get("DOCKER_TLS") else None
    )


def local_target(host: str) -> Target:
    """For a command that needs the daemon's files. Raises InvalidArgument for anything but a unix socket."""
    if not host.startswith("unix://"):
        raise InvalidArgument(f"{host}: this command acts on this host, and supports only unix sockets")
    return _parse_target(host, "", None)


def config_directory(environment: Mapping[str, str] = os.environ) -> Path:
    return Path(environment.get("DOCKER_CONFIG") or f"{environment.get('HOME') or os.path.expanduser('~')}/.docker")


def docker_config(environment: Mapping[str, str] = os.environ) -> dict[str, Any]:
    """The docker CLI's config.json; empty if there is none. Raises InvalidArgument if it is damaged, because it may
    name another swarm."""
    path = config_directory(environment) / "config.json"
    try:
        return decoding.from_json(path.read_bytes().strip() or b"{}", dict[str, Any])
    except OSError:
        return {}
    except msgspec.DecodeError as error:
        raise InvalidArgument(f"cannot read {path}: {error}") from None


def context_file(name: str, environment: Mapping[str, str] = os.environ) -> Path:
    return config_directory(environment) / "contexts/meta" / hashlib.sha256(os.fsencode(name)).hexdigest() / "meta.json"


def _target_of_context(name: str, environment: Mapping[str, str]) -> Target:
    path = context_file(name, environment)
    try:
        endpoint = msgspec.json.decode(path.read_bytes())["Endpoints"]["docker"]
        host, verify = str(endpoint["Host"]), not endpoint.get("SkipTLSVerify")
    except FileNotFoundError:
        raise NotFound(f"the docker context {name} does not exist: docker context ls lists the contexts") from None
    except (OSError, msgspec.DecodeError, KeyError, TypeError) as error:
        raise InvalidArgument(f"cannot read the docker context {name} in {path}: {error}") from None
    directory = config_directory(environment) / "contexts/tls" / path.parent.name / "docker"
    return _parse_target(host, name, Tls(directory, verify) if directory.is_dir() or not verify else None)


def _parse_target(host: str, context: str, tls: Tls | None) -> Target:
    host = host.strip()
    host = DEFAULT_HOST if host == "unix://" else host if "://" in host else f"tcp://{host}"
    if host.startswith("unix://"):
        return Target(host, context)
    try:
        url = urlsplit(host)
        port = url.port
    except ValueError as error:
        raise InvalidArgument(f"invalid address {host}: {error}") from None
    if url.password is not None:
        raise InvalidArgument(f"invalid address for {url.hostname}: it must not contain a password")
    if url.scheme == "ssh" and url.hostname and not url.query and not url.fragment:
        return Target(host, context)
    if url.scheme == "tcp" and not url.path.strip("/"):
        address = (url.netloc.rpartition(":")[0] if port else url.netloc.rstrip(":")) or "localhost"
        return Target(f"tcp://{address}:{port or (2376 if tls else 2375)}", context, tls)
    raise InvalidArgument(f"invalid address {host}: use unix:///PATH, ssh://[USER@]HOST[:PORT] or tcp://HOST:PORT")
