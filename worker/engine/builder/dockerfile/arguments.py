"""Build arguments: the names and values that each step can use. Pure (Dockerfile reference, "ARG").

A value of the request wins over the default of an ARG, which wins over an ARG before the first FROM.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from worker.engine.images.platforms import Platform

PREDEFINED = frozenset(
    name
    for word in ("HTTP_PROXY", "HTTPS_PROXY", "FTP_PROXY", "NO_PROXY", "ALL_PROXY")
    for name in (word, word.lower())
)
"""May be used without an ARG, and are no part of history and cache."""


class BuildArguments:
    """The arguments of one stage. `for_stage` returns those of the next stage. Values of the request and arguments
    before the first FROM are common to all stages."""

    def __init__(self, given: Mapping[str, str | None], automatic: Mapping[str, str] | None = None) -> None:
        """`automatic`: arguments such as `TARGETARCH`. FROM can use them directly, stages only after an ARG."""
        self._given = dict(given)
        self._automatic = dict(automatic or {})
        self._meta: dict[str, str | None] = {}
        self._stage: dict[str, str | None] = {}
        self._known: set[str] = set()

    def for_stage(self, base: BuildArguments | None = None) -> BuildArguments:
        """The arguments of a new stage. `base`: arguments of the stage in its FROM, which the new stage inherits."""
        new = BuildArguments({})
        new._given, new._automatic, new._meta, new._known = self._given, self._automatic, self._meta, self._known
        new._stage = dict(base._stage) if base is not None else {}
        return new

    def declare_meta(self, name: str, default: str | None) -> None:
        """An ARG before the first FROM."""
        self._meta[name] = default
        self._known.add(name)

    def declare(self, name: str, default: str | None, *, keep: bool = False) -> bool:
        """An ARG within a stage. Returns whether it has a value: a default, or from outside of the stage. `keep`:
        without one, the value of an earlier ARG stays, also of the stage below."""
        self._known.add(name)
        outside = (self._given, self._meta, self._automatic)
        valued = default is not None or any(values.get(name) is not None for values in outside)
        if valued or not keep:
            self._stage[name] = default
        else:
            self._stage.setdefault(name, None)
        return valued

    def declared_meta(self) -> list[str]:
        """The names of the arguments before the first FROM."""
        return list(self._meta)

    def meta(self) -> dict[str, str]:
        """The arguments for FROM."""
        return self._values({**dict.fromkeys(self._automatic), **self._meta})

    def allowed(self, env: Collection[str]) -> dict[str, str]:
        """The arguments for steps of this stage, except those that `env` contains."""
        return {name: value for name, value in self._values(self._stage).items() if name not in env}

    def proxies(self) -> dict[str, str]:
        """The request's proxy settings in upper and lower case: programs read either."""
        given = sorted((name, value) for name, value in self._given.items() if name in PREDEFINED and value is not None)
        return {name: value for written, value in given for name in (written.upper(), written.lower())}

    def declares(self, name: str) -> bool:
        """Whether this stage has an ARG with this name."""
        return name in self._stage

    def declared(self) -> set[str]:
        """All names with an ARG in this stage, with or without a value."""
        return {*self._stage, *PREDEFINED}

    def in_history(self, name: str) -> bool:
        """False for predefined arguments without an ARG."""
        return name in self._known or name not in PREDEFINED

    def unused(self) -> list[str]:
        """Given, and never declared."""
        known = self._known | PREDEFINED | self._automatic.keys()
        return sorted(name for name in self._given if name not in known)

    def _values(self, declared: Mapping[str, str | None]) -> dict[str, str]:
        found: dict[str, str] = {}
        for name in sorted({*declared, *(PREDEFINED & self._given.keys())}):
            value = self._given.get(name)
            if name not in self._given:
                value = declared.get(name)
                value = value if value is not None else self._meta.get(name)
                value = value if value is not None else self._automatic.get(name)
            if value is not None:
                found[name] = value
        return found


def automatic(build: Platform, target: Platform, stage: str) -> dict[str, str]:
    """The arguments that every build defines itself. `stage`: the requested target stage; "" is the last stage."""
    found = {"TARGETSTAGE": stage or "default"}
    for prefix, platform in (("BUILD", build), ("TARGET", target)):
        found[f"{prefix}PLATFORM"] = str(platform)
        found[f"{prefix}OS"] = platform.os
        found[f"{prefix}ARCH"], found[f"{prefix}VARIANT"] = platform.machine
    return found
