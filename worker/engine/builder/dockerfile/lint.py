"""Warnings about a Dockerfile, with the rules and names of BuildKit's checks. Pure."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping, Sequence

import msgspec

from api.errors import InvalidArgument
from worker.engine.builder.dockerfile.parser import Dockerfile, Instruction, words_of
from worker.engine.builder.dockerfile.stages import Stage
from worker.engine.builder.dockerfile.typos import nearest

_ABOUT = "https://docs.docker.com/go/dockerfile/rule/"
_CHECK = "BUILDKIT_DOCKERFILE_CHECK"
_SECRET = re.compile(
    r"(_|^)(apikey|auth|credentials?|key|password|pword|passwd|secret|token)(_|$)", re.IGNORECASE
)  # fmt: skip
_PUBLIC = re.compile(r"(_|^)public(_|$)", re.IGNORECASE)


class Finding(msgspec.Struct, frozen=True):
    """One warning."""

    rule: str
    text: str
    line: int

    @property
    def short(self) -> str:
        return f"{self.rule}: {self.text} (line {self.line})"

    @property
    def url(self) -> str:
        return _ABOUT + re.sub(r"(?<=[a-z])(?=[A-Z])|(?<=JSON)", "-", self.rule).lower() + "/"


class Checks(msgspec.Struct, frozen=True):
    """The settings of a line such as `# check=skip=StageNameCasing,UndefinedVar;error=true`."""

    skipped: frozenset[str] = frozenset()
    """`all` is all."""
    fatal: bool = False
    """A finding ends the build."""

    def wants(self, rule: str) -> bool:
        return "all" not in self.skipped and rule.lower() not in self.skipped


def checks_of(dockerfile: Dockerfile, build_args: Mapping[str, str | None]) -> Checks:
    """The settings of the request, or else those of the file. Raises InvalidArgument."""
    skipped: frozenset[str] = frozenset()
    fatal = False
    for part in filter(None, (build_args.get(_CHECK) or dockerfile.check).split(";")):
        name, _, value = (each.strip().lower() for each in part.partition("="))
        if name == "skip":
            skipped = frozenset(rule.strip() for rule in value.split(","))
        elif name == "error" and value in ("true", "false"):
            fatal = value == "true"
        else:
            raise InvalidArgument(f"invalid check option: {part.strip()}")
    return Checks(skipped, fatal)


def lint(dockerfile: Dockerfile, stages: Sequence[Stage]) -> list[Finding]:
    """All warnings that need no build. Steps are checked in the stages that are built."""
    steps = dockerfile.instructions
    starts = [step for step in steps if step.name == "FROM"]
    found = [*_casing(steps[steps.index(starts[0]) :]), *_starts(starts)]
    for step in steps:
        if step.name == "MAINTAINER":
            text = "Maintainer instruction is deprecated in favor of using label"
            found.append(Finding("MaintainerDeprecated", text, step.line))
        if step.gap:
            found.append(Finding("NoEmptyContinuation", "Empty continuation line", step.last))
    for stage in stages:
        found += _of_stage(stage)
    return sorted(found, key=lambda finding: finding.line)


def undefined(names: Sequence[str], line: int, known: Collection[str]) -> list[Finding]:
    """Warnings about undefined variables in a step. `known`: what may have been meant."""
    return [
        Finding("UndefinedVar", f"Usage of undefined variable '${name}'{_meant(name, known, '$')}", line)
        for name in names
    ]


def undeclared(names: Sequence[str], line: int, known: Collection[str]) -> list[Finding]:
    """Warnings about undefined variables in a FROM."""
    return [
        Finding("UndefinedArgInFrom", f"FROM argument '{name}' is not declared{_meant(name, known)}", line)
        for name in names
    ]


def _meant(name: str, known: Collection[str], mark: str = "") -> str:
    near = nearest(name, known)
    return f" (did you mean {mark}{near}?)" if near else ""


def relative_workdir(path: str, line: int) -> list[Finding]:
    """A warning about the first WORKDIR, unless the path is absolute."""
    text = f'Relative workdir "{path}" can have unexpected results if the base image changes'
    return [] if path.startswith("/") else [Finding("WorkdirRelativePath", text, line)]


def other_platform(image: str, own: object, wanted: object, line: int) -> Finding:
    """A warning about a base image that is for another platform than the stage."""
    text = f'Base image {image} was pulled with platform "{own}", expected "{wanted}" for current build'
    return Finding("InvalidBaseImagePlatform", text, line)


def _casing(steps: Sequence[Instruction]) -> Iterator[Finding]:
    written = [(step, step.text.split()[0]) for step in steps]
    lower, upper = (sum(map(case, (word for _, word in written))) for case in (str.islower, str.isupper))
    wanted = "lowercase" if lower > upper else "uppercase"
    for step, word in written:
        if word != (word.upper() if wanted == "uppercase" else word.lower()):
            text = f"Command '{word}' should match the case of the command majority ({wanted})"
            yield Finding("ConsistentInstructionCasing", text, step.line)


def _starts(starts: Sequence[Instruction]) -> Iterator[Finding]:
    """What is wrong with the beginnings of stages."""
    before: set[str] = set()
    for start in starts:
        yield from _of_platform(start)
        if len(start.args) == 1:
            continue
        keyword, name = start.args[1:]
        own = start.text.split()[0]
        if keyword.isupper() != own.isupper():
            text = f"'{keyword}' and '{own}' keywords' casing do not match"
            yield Finding("FromAsCasing", text, start.line)
        if name != name.lower():
            yield Finding("StageNameCasing", f"Stage name '{name}' should be lowercase", start.line)
        if name.lower() in before:
            text = f'Duplicate stage name "{name.lower()}", stage names should be unique'
            yield Finding("DuplicateStageName", text, start.line)
        before.add(name.lower())


def _of_stage(stage: Stage) -> Iterator[Finding]:
    shell = False
    last = {step.name: step for step in stage.steps}
    for step in stage.steps:
        if not step.line:
            continue
        yield from _of_step(step)
        shell = shell or step.name == "SHELL"
        if step.name in ("CMD", "ENTRYPOINT", "HEALTHCHECK") and last[step.name] is not step:
            why = "should not be used in the same stage because only the last one will be used"
            yield Finding("MultipleInstructionsDisallowed", f"Multiple {step.name} instructions {why}", step.line)
        if step.name in ("CMD", "ENTRYPOINT") and step.args and not step.json and not shell:
            why = "to prevent unintended behavior related to OS signals"
            yield Finding("JSONArgsRecommended", f"JSON arguments recommended for {step.name} {why}", step.line)


def _of_platform(start: Instruction) -> Iterator[Finding]:
    """A fixed platform keeps a stage from being built for another one, unless the stage's name says so."""
    wanted, stage = start.flags.get("platform", ""), "".join(start.args[2:])
    if wanted in ("$TARGETPLATFORM", "${TARGETPLATFORM}"):
        text = f"Setting platform to predefined {wanted} in FROM is redundant as this is the default behavior"
        yield Finding("RedundantTargetPlatform", text, start.line)
    elif wanted and "$" not in wanted and not any(part and part in stage.lower() for part in wanted.split("/")):
        text = f'FROM --platform flag should not use constant value "{wanted}"'
        yield Finding("FromPlatformFlagConstDisallowed", text, start.line)


def _of_step(step: Instruction) -> Iterator[Finding]:
    if step.name in ("ENV", "LABEL") and "=" not in words_of(step.text)[1]:
        text = f'"{step.name} key=value" should be used instead of legacy "{step.name} key value" format'
        yield Finding("LegacyKeyValueFormat", text, step.line)
    if step.name == "EXPOSE":
        for word in step.args:
            if ":" in word and "$" not in word:
                text = f"EXPOSE instruction should not define an IP address or host-port mapping, found '{word}'"
                yield Finding("ExposeInvalidFormat", text, step.line)
            if word.partition("/")[2] != word.partition("/")[2].lower() and "$" not in word:
                text = f"Defined protocol '{word}' in EXPOSE instruction should be lowercase"
                yield Finding("ExposeProtoCasing", text, step.line)
    if step.name in ("ENV", "ARG"):
        for word in step.args:
            name = word.partition("=")[0]
            if _SECRET.search(name) and not _PUBLIC.search(name):
                text = f'Do not use ARG or ENV instructions for sensitive data ({step.name} "{name}")'
                yield Finding("SecretsUsedInArgOrEnv", text, step.line)
