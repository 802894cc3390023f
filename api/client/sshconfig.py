"""What the user's ssh_config says about a host. `ssh -G` evaluates it, without a connection."""

import subprocess
from collections.abc import Sequence
from typing import Final

TIMEOUT_S: Final = 5.0
_FILES: Final = ("identityfile", "certificatefile", "identityagent")
_LOGIN: Final = ("user", "identitiesonly", "proxyjump", *_FILES)
"""The settings that usually hold for all hosts of a swarm. The checks of host keys are not among them, and neither is
`ProxyCommand`, which may name its one destination."""
_UNKNOWN_HOST: Final = "unknown.invalid"
"""It gets only the settings for all hosts."""

type Settings = dict[str, list[str]]


def run(program: str, arguments: Sequence[str]) -> str | None:
    """The output of an ssh command that makes no connection. None after a failure, which the connection will report."""
    try:
        done = subprocess.run(
            [program, *arguments], stdin=subprocess.DEVNULL, capture_output=True, timeout=TIMEOUT_S, check=True
        )
    except OSError, subprocess.SubprocessError:
        return None
    return done.stdout.decode(errors="surrogateescape")


def _read(program: str, destination: Sequence[str]) -> Settings:
    settings: Settings = {}
    for line in (run(program, ["-G", *destination]) or "").splitlines():
        key, _, value = line.partition(" ")
        settings.setdefault(key, []).append(value)
    return settings


def find_host_name(host: str) -> str:
    """The host's real name, if `host` is an alias."""
    return _read("ssh", ["--", host]).get("hostname", [host])[0]


def find_shared_control(program: str, destination: Sequence[str]) -> list[str] | None:
    """The options with which ssh uses the configured `ControlPath`. None if no master runs there and none would stay:
    without `ControlPersist`, the first request's end would cut off the others."""
    settings = _read(program, destination)
    if "controlpath" not in settings:
        return None
    if settings.get("controlmaster") == ["auto"] and settings.get("controlpersist") != ["no"]:
        return []
    return None if run(program, ["-O", "check", *destination]) is None else ["ControlMaster=no"]


def borrow_login(program: str, host: str, model: str, *, has_user: bool) -> list[str]:
    """The arguments that log in to `host` as to `model`, because a `Host` block applies only to the name that is typed.
    Empty if `host` has settings of its own."""
    own, theirs, general = (_read(program, ["--", name]) for name in (host, model, _UNKNOWN_HOST))
    is_alias = own.get("hostname", [""])[0].lower() != host.lower()
    if is_alias or any(own.get(key) != general.get(key) for key in (*_LOGIN, "proxycommand")):
        return []
    if theirs.get("identityfile") != general.get("identityfile"):  # an option would hide the default keys
        theirs.setdefault("identityfile", []).extend(general.get("identityfile", ()))
    return [
        f"-o{key}={_quote(value) if key in _FILES else value}"
        for key in _LOGIN
        if theirs.get(key) != general.get(key) and not (key == "user" and has_user)
        for value in theirs.get(key, ())
    ]


def _quote(path: str) -> str:
    """ssh splits the value of `-o` like a line of its file."""
    return '"' + path.replace("\\", "\\\\").replace('"', '\\"') + '"'
