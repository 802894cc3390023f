"""Build arguments: the names and values that each step can use. Pure (Dockerfile reference, "ARG").

A value of the request wins over the default of an ARG, which wins over an ARG before the first FROM.
"""

from collections.abc import Collection, Mapping

from api.errors import InvalidArgument
from worker.engine.builder.dockerfile import shell
from worker.engine.builder.dockerfile.budget import VARIABLES_MAX, Budget, check_count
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

    def __init__(
        self,
        user_values: Mapping[str, str | None],
        automatic: Mapping[str, str] | None = None,
        budget: Budget | None = None,
    ) -> None:
        """`automatic`: arguments such as `TARGETARCH`. FROM can use them directly, stages only after an ARG."""
        self.budget = budget or Budget()
        self._user_values = dict(user_values)
        self._automatic = dict(automatic or {})
        self._meta: dict[str, str | None] = {}
        self._stage: dict[str, str | None] = {}
        self._known: set[str] = set()

    def for_stage(self, base: BuildArguments | None = None) -> BuildArguments:
        """The arguments of a new stage. `base`: arguments of the stage in its FROM, which the new stage inherits."""
        new = BuildArguments({}, budget=self.budget)
        new._user_values, new._automatic, new._meta, new._known = (
            self._user_values,
            self._automatic,
            self._meta,
            self._known,
        )
        new._stage = dict(base._stage) if base is not None else {}
        return new

    def declare_meta(self, word: str, escape: str) -> None:
        """A word of an ARG before the first FROM. Raises InvalidArgument."""
        written, equals, text = word.partition("=")
        name = self.expand_meta(written, escape)
        try:
            self._meta[name] = self.expand_meta(text, escape) if equals else None
        except InvalidArgument:
            if not self.is_given(name):
                raise
            self._meta[name] = None
        self._known.add(name)
        check_count(len(self._meta), VARIABLES_MAX, "build arguments")

    def expand_meta(self, text: str, escape: str = "\\", missing: set[str] | None = None) -> str:
        """Expand a word with the arguments for FROM. Raises InvalidArgument."""
        return shell.expand(text, self.meta_value, escape, missing, self.budget)

    def is_given(self, name: str) -> bool:
        """Whether the request has a value for an argument, whose default then does not matter."""
        return self._user_values.get(name) is not None

    def declare(self, name: str, default: str | None, *, keep: bool = False) -> bool:
        """An ARG within a stage. Returns whether it has a value: a default, or from outside of the stage. `keep`:
        without one, the value of an earlier ARG stays, also of the stage below."""
        self._known.add(name)
        outside = (self._user_values, self._meta, self._automatic)
        valued = default is not None or any(values.get(name) is not None for values in outside)
        if valued or not keep:
            self._stage[name] = default
        else:
            self._stage.setdefault(name, None)
        check_count(len(self._stage), VARIABLES_MAX, "build arguments")
        return valued

    def declared_meta(self) -> list[str]:
        """The names of the arguments before the first FROM."""
        return list(self._meta)

    def meta_value(self, name: str) -> str | None:
        """The value of an argument in FROM."""
        return (
            self._resolve_value(name, None)
            if name in self._meta or name in self._automatic or name in PREDEFINED
            else None
        )

    def value_of(self, name: str) -> str | None:
        """The value of an argument in this stage."""
        if name in self._stage:
            return self._resolve_value(name, self._stage[name])
        # Only the request's proxy settings need no ARG. A default before the first FROM does not reach a stage.
        return self._user_values.get(name) if name in PREDEFINED else None

    def visible_to_steps(self, env: Collection[str]) -> dict[str, str]:
        """The arguments for steps of this stage, except those that `env` contains."""
        self.budget.spend(len(self._stage) // 2)
        names = sorted(name for name in {*self._stage, *PREDEFINED} if name not in env)
        return {name: value for name in names if (value := self.value_of(name)) is not None}

    def proxies(self) -> dict[str, str]:
        """The request's proxy settings in upper and lower case: programs read either."""
        proxies = sorted(
            (name, value) for name, value in self._user_values.items() if name in PREDEFINED and value is not None
        )
        return {name: value for written, value in proxies for name in (written.upper(), written.lower())}

    def declares(self, name: str) -> bool:
        """Whether this stage has an ARG with this name."""
        return name in self._stage

    def is_in_history(self, name: str) -> bool:
        """False for predefined arguments without an ARG."""
        return name in self._known or name not in PREDEFINED

    def unused_names(self) -> list[str]:
        """Given, and never declared."""
        known = self._known | PREDEFINED | self._automatic.keys()
        return sorted(name for name in self._user_values if name not in known)

    def _resolve_value(self, name: str, default: str | None) -> str | None:
        if name in self._user_values:
            return self._user_values[name]
        candidates = (default, self._meta.get(name), self._automatic.get(name))
        return next((value for value in candidates if value is not None), None)


def automatic_arguments(build: Platform, target: Platform, stage: str) -> dict[str, str]:
    """The arguments that every build defines itself. `stage`: the name of the target stage; "" if it has none."""
    arguments = {"TARGETSTAGE": stage or "default"}
    for prefix, platform in (("BUILD", build), ("TARGET", target)):
        arguments[f"{prefix}PLATFORM"] = str(platform)
        arguments[f"{prefix}OS"] = platform.os
        arguments[f"{prefix}ARCH"], arguments[f"{prefix}VARIANT"] = platform.machine
    return arguments
