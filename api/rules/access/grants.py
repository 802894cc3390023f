"""The scope of a stack's certificate, and the grants that widen it (docs/reference/roles.md). Pure."""

import posixpath
import re
import shlex
from collections.abc import Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from api.errors import Forbidden, InvalidArgument
from base.hints import FOR_ADMINISTRATOR

KINDS: Final = (
    *("port", "host", "shared-host", "network", "alias", "secret", "config", "service", "volume", "bind"),
    *("volume-option", "network-option", "log-option", "registry", "image", "tag", "download", "build"),
    *("capability", "sysctl", "ulimit", "resource", "security", "label", "name", "fill"),
)
EXEC: Final = "exec"
"""The one grant without a value: commands in the stack's tasks, and the stack's access log and timeline."""
GRANT_MAX: Final = 1000
_WILDCARDS: Final = {"host": "[^.]*", "tag": "[^/]*"}
"""What `*` stands for. In other grants it is an ordinary character."""
_MOUNTS: Final = ("bind:", "volume:", "volume-option:")
"""With `:ro` at their end, they allow only read-only mounts."""
_STACKS: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,62}\*?")
_SYSTEM_PATHS: Final = (
    *("/bin", "/boot", "/dev", "/etc", "/lib", "/lib64", "/proc", "/root", "/run", "/sbin", "/sys", "/usr"),
    *("/opt/shoal", "/var/lib/docker", "/var/lib/shoal", "/var/run", "/var/spool"),
)
_HARMLESS: Final = frozenset(
    {
        *("bind:/etc/localtime:ro", "bind:/etc/timezone:ro"),
        *("capability:IPC_LOCK", "capability:SYS_NICE"),
    }
)
_ROOT: Final = re.compile(
    r"capability:.*|security:.*|network:host|build:host-network|network-option:driver=.*"
    r"|label:shoal\.run\..*|label:shoal\.backup\.repository=(/|local:).*",
    re.DOTALL,
)
FIXED_PLACEHOLDER: Final = re.compile(r"\{\{ *\.(Task\.(Slot|ID|Name)|Service\.(ID|Name)|Node\.(ID|Hostname)) *\}\}")
"""Other templates can expand to any text, such as that of a label."""


class Need(NamedTuple):
    """Something beyond a stack."""

    text: str
    """The grant, or else what is refused."""
    is_grantable: bool = True
    is_unused: bool = False
    """No other stack is known to use what it names."""
    is_running: bool = False
    """The service's tasks have it, whether or not the request names it."""


def ungrantable_need(what: str) -> Need:
    return Need(what, is_grantable=False)


def registry_needs(host: str) -> list[Need]:
    """Nodes follow a registry's redirects from the hosts' network, and present their client certificates to it. So an
    administrator chooses the registries. Nobody controls the responses of Docker Hub by having an account there."""
    return [] if host in ("docker.io", "registry-1.docker.io") else [Need(f"registry:{host}")]


_ALREADY_USED: Final = (
    "It serves a host name that another client has added, and to enter a task needs the same grants as a change"
)


class Scope(NamedTuple):
    client: str
    stacks: str
    """A stack's name, or the beginning of names and `*`."""
    grants: tuple[str, ...] = ()
    includes_prefix: bool = False
    """`shop*` also covers `shop`."""

    @classmethod
    def of_pattern(cls, stacks: str) -> Scope:
        """Returns what a new certificate with this pattern covers."""
        return cls("", stacks, includes_prefix=stacks.endswith("*") and stacks[-2:-1].isalnum())

    def covers(self, stack: str) -> bool:
        """`*` stands for no underscore, because that separates a stack's name from those of its objects."""
        if self.includes_prefix and f"{stack}*" == self.stacks:
            return True
        return bool(stack) and _matches_pattern(self.stacks, "[A-Za-z0-9.-]+", stack)

    def has(self, wanted: str) -> bool:
        wildcard = _WILDCARDS.get(wanted.partition(":")[0])
        if wildcard is not None:
            return any(_matches_pattern(grant, wildcard, wanted) for grant in self.grants)
        return wanted in self.grants or (wanted.startswith(_MOUNTS) and wanted.removesuffix(":ro") in self.grants)

    def allows(self, needs: Iterable[Need]) -> bool:
        return all(need.is_grantable and self.has(need.text) for need in needs)

    def require(self, subject: str, needs: Iterable[Need]) -> None:
        """Raises Forbidden, with the command that would allow it."""
        missing = sorted({need for need in needs if not self.allows([need])})
        for need in missing:
            if not need.is_grantable:
                raise self.refusal(f"{subject} with {need.text}")
        if missing:
            grants = list(dict.fromkeys(need.text for need in missing))
            count = "a grant" if len(grants) == 1 else f"{len(grants)} grants"
            sentences = [
                f"access denied: {subject} needs {count}",
                *_describe_risks(missing),
                *(
                    [_ALREADY_USED]
                    if any(need.is_running and need.text.startswith("host:") for need in missing)
                    else []
                ),
                self.describe_remedy(grants),
            ]
            raise Forbidden(". ".join(sentences))

    def describe_remedy(self, grants: Iterable[str]) -> str:
        return f"{FOR_ADMINISTRATOR}shoal access allow {shlex.join([self.client, *grants])}"

    def refusal(self, what: str) -> Forbidden:
        return Forbidden(
            f"access denied: the certificate {self.client} is for the stack {self.stacks}, and no grant allows "
            f"{what[:GRANT_MAX]}"
        )


def _describe_risks(needs: Sequence[Need]) -> Iterator[str]:
    """What an administrator must know before granting them."""
    if as_root := [need.text for need in needs if equals_root(need.text)]:
        yield f"{'The grant' if len(as_root) == 1 else 'Each of'} {', '.join(as_root)} equals root on the nodes"
    foreign = [need.text for need in needs if is_foreign(need.text) and not need.is_unused and not need.is_running]
    running = [need.text for need in needs if is_foreign(need.text) and need.is_running and need.text not in foreign]
    if running:
        yield (
            f"The running service has {', '.join(running)}, for example after a change by hand. No grant is needed "
            "for that once an administrator has deployed the service without it"
        )
    hosts = [grant for grant in foreign if grant.startswith("shared-host:") and "*" not in grant]
    if hosts:
        names = ", ".join(grant.partition(":")[2] for grant in hosts)
        yield (
            f"Another stack has {names}. Unless both should serve it, give this stack its own host name instead of the "
            "grant, and check for a missing variable"
        )
    if others := [grant for grant in foreign if grant not in hosts]:
        yield f"Check the file first: {', '.join(others)} may belong to another stack"


def _matches_pattern(pattern: str, wildcard: str, text: str) -> bool:
    return re.fullmatch(wildcard.join(map(re.escape, pattern.split("*"))), text) is not None


def check_stacks(pattern: str) -> None:
    if not _STACKS.fullmatch(pattern):
        raise InvalidArgument(f"invalid stack {pattern[:80]!r}: use a name, or its beginning and *, as in 'shop-pr-*'")


def check_grant(grant: str) -> None:
    if grant == EXEC:
        return
    kind, _, value = grant.partition(":")
    if kind not in KINDS or not value or len(grant) > GRANT_MAX or not grant.isprintable():
        raise InvalidArgument(
            f"invalid grant {grant[:80]!r}: write {EXEC}, or KIND:VALUE with one of {', '.join(KINDS)}"
        )
    if kind == "port" and not re.fullmatch(r"([1-9][0-9]{0,4}|auto)(/udp|/sctp)?", value):
        raise InvalidArgument(f"invalid grant {grant[:80]!r}: write port:8080, port:53/udp or port:auto")
    if kind in _WILDCARDS and value.count("*") > 1:
        raise InvalidArgument(f"invalid grant {grant[:80]!r}: it can have one *")


def is_foreign(grant: str) -> bool:
    """Whether the grant is for something that others may use. That is often a mistake in the file."""
    return grant.partition(":")[0] in ("config", "fill", "network", "secret", "shared-host", "tag", "volume")


def host_path(grant: str) -> str:
    """The path of the hosts that a grant opens; empty if none. `//` begins a CIFS share."""
    match = re.fullmatch(r"bind:(.*)|volume-option:[^:]*:device=(/(?!/).*)", grant.removesuffix(":ro"), re.DOTALL)
    if match is None:
        return ""
    return posixpath.normpath("/" + (match[1] or match[2] or "").lstrip("/"))


def equals_root(grant: str) -> bool:
    """Whether the grant is known to let its holder take a node over. This only decides on offers and warnings."""
    if grant in _HARMLESS:
        return False
    if _ROOT.fullmatch(grant):
        return True
    if grant.startswith(_MOUNTS) and "{{" in FIXED_PLACEHOLDER.sub("", grant):
        return True
    path = host_path(grant)
    if not path:
        return False
    if re.fullmatch(r"/home(/[^/]+(/\..*)?)?|.*\.sock", path):
        return True
    return any(posixpath.commonpath([path, system]) in (path, system) for system in _SYSTEM_PATHS)
