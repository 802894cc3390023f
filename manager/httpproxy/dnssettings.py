"""The secret of `shoal.http.tls=dns:NAME`: a DNS provider of lego, and its credentials. Pure."""

import re
from dataclasses import dataclass, field
from typing import Final

from base.text import decode_text_file
from manager.store.view import View

PROVIDER: Final = "DNS_PROVIDER"
RESOLVERS: Final = "DNS_RESOLVERS"
PROPAGATION_CHECK: Final = "DNS_PROPAGATION_CHECK"
_VARIABLE: Final = re.compile(r"(?!LD_|GLIBC_|GCONV_|EXEC_)[A-Z][A-Z0-9]*(_[A-Z0-9]+)+(?<!_FILE)(?<!_PATH)")
"""Not those that load or run programs, or read the manager's files."""
_RESOLVER: Final = re.compile(r"[A-Za-z0-9\[][A-Za-z0-9.:\[\]-]*")


@dataclass(frozen=True)
class DnsSettings:
    provider: str
    resolvers: list[str]
    checks_propagation: bool
    variables: dict[str, str] = field(repr=False)


def load_settings(view: View, name: str) -> DnsSettings:
    """Raises ValueError."""
    secret = view.dependency_named("secret", name)
    if secret is None:
        raise ValueError(f"secret {name!r} not found. It needs the line {PROVIDER}=NAME, and the provider's variables")
    try:
        return read(secret.spec.data)
    except ValueError as error:
        raise ValueError(f"cannot use secret {name}: {error}") from None


def read(content: bytes) -> DnsSettings:
    """Lines of `NAME=value`. Raises ValueError, without any of the content."""
    try:
        lines = [line.strip() for line in decode_text_file(content).splitlines()]
    except ValueError:
        raise ValueError("it is not UTF-8 text") from None
    variables = {}
    for number, line in enumerate(lines, 1):
        if not line or line.startswith("#"):
            continue
        name, equals, value = line.removeprefix("export ").partition("=")
        if not equals or not _VARIABLE.fullmatch(name) or "\0" in value:
            raise ValueError(f"line {number} is not NAME=value with a variable of a DNS provider, or it names a file")
        variables[name] = value[1:-1] if len(value) > 1 and value[0] == value[-1] and value[0] in "'\"" else value
    provider = variables.pop(PROVIDER, "")
    if not re.fullmatch(r"[a-z0-9][a-z0-9-]{0,39}", provider) or provider in ("exec", "manual"):
        raise ValueError(f"it needs the line {PROVIDER}=NAME, with a name from lego dnshelp other than exec and manual")
    resolvers = [word.strip() for word in variables.pop(RESOLVERS, "").split(",") if word.strip()]
    if not all(map(_RESOLVER.fullmatch, resolvers)):
        raise ValueError(f"{RESOLVERS} must be HOST or HOST:PORT, separated by commas")
    check = variables.pop(PROPAGATION_CHECK, "true")
    if check not in ("true", "false"):
        raise ValueError(f"{PROPAGATION_CHECK} must be true or false")
    return DnsSettings(provider, resolvers, check == "true", variables)
