"""Warnings about a Dockerfile, with the rules and names of BuildKit's checks. Pure."""

import contextlib
import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

import msgspec

from api.errors import InvalidArgument
from base.spelling import find_nearest
from worker.engine.builder.dockerfile.arguments import BuildArguments
from worker.engine.builder.dockerfile.budget import Budget
from worker.engine.builder.dockerfile.parser import Dockerfile, Instruction
from worker.engine.builder.dockerfile.stages import Plan, Stage
from worker.engine.builder.dockerfile.words import words_of
from worker.engine.images import reference as references

_ABOUT = "https://docs.docker.com/go/dockerfile/rule/"
_CHECK = "BUILDKIT_DOCKERFILE_CHECK"
_SECRET = re.compile(
    r"(_|^)(apikey|auth|credentials?|key|password|pword|passwd|secret|token)(_|$)", re.IGNORECASE
)  # fmt: skip
_NOT_SECRET = re.compile(r"(_|^)(public|file|version)(_|$)", re.IGNORECASE)
_CHECK_COMMENT = re.compile(r"check\s*=\s*(.+)", re.IGNORECASE)
_EXPERIMENTAL = frozenset({"InvalidDefinitionDescription"})
"""Rules that apply only on request."""
_ADVISORY = frozenset({"ReservedStageName", "InvalidDefaultArgInFrom"})
"""Rules that never fail a build or a check, because release 0.5.0 has accepted files that break them."""
_BOOLEANS = {"true": True, "t": True, "1": True, "false": False, "f": False, "0": False}
FINDINGS_MAX = 1000
"""So many are shown for a file, and again for each stage."""


class Finding(msgspec.Struct, frozen=True):
    """One warning."""

    rule: str
    text: str
    line: int

    @property
    def short(self) -> str:
        return f"{self.rule}: {self.text} (line {self.line})"

    @property
    def is_violation(self) -> bool:
        """Whether the finding fails `docker build --check`, and a build with `error=true`."""
        return self.rule not in _ADVISORY

    @property
    def url(self) -> str:
        return _ABOUT + re.sub(r"(?<=[a-z])(?=[A-Z])|(?<=JSON)", "-", self.rule).lower() + "/"


class Checks(msgspec.Struct, frozen=True):
    """The settings of a line such as `# check=skip=StageNameCasing,UndefinedVar;error=true`."""

    skipped: frozenset[str] = frozenset()
    """`all` is all."""
    fatal: bool = False
    """A finding ends the build."""
    experimental: frozenset[str] = frozenset()
    """The experimental rules that apply; `all` is all."""
    by_line: Mapping[int, Checks] = {}
    """What a `check` comment adds for the instruction directly below."""

    def is_enabled(self, rule: str, line: int = 0) -> bool:
        settings = [self, self.by_line[line]] if line in self.by_line else [self]
        names = ("all", rule.lower())
        if any(name in checks.skipped for checks in settings for name in names):
            return False
        return rule not in _EXPERIMENTAL or any(name in checks.experimental for checks in settings for name in names)

    def filter_findings(self, findings: Iterable[Finding]) -> list[Finding]:
        """The findings to show, by line."""
        wanted = [finding for finding in findings if self.is_enabled(finding.rule, finding.line)]
        return sorted(wanted, key=lambda finding: finding.line)[:FINDINGS_MAX]


def checks_of(dockerfile: Dockerfile, build_args: Mapping[str, str | None]) -> Checks:
    """The settings of the request, or else those of the file. Raises InvalidArgument."""
    by_line = {}
    for step in dockerfile.instructions:
        match = next(filter(None, map(_CHECK_COMMENT.match, step.comments)), None)
        if match is not None:
            with contextlib.suppress(InvalidArgument):  # an ordinary comment that happens to begin like one
                by_line[step.line] = _parse_checks(match[1])
    return msgspec.structs.replace(_parse_checks(build_args.get(_CHECK) or dockerfile.check), by_line=by_line)


def _parse_checks(text: str) -> Checks:
    rules: dict[str, frozenset[str]] = {"skip": frozenset(), "experimental": frozenset()}
    fatal = False
    for part in filter(None, text.split(";")):
        name, _, value = (word.strip().lower() for word in part.partition("="))
        if name in rules:
            rules[name] = frozenset(rule.strip() for rule in value.split(","))
        elif name == "error" and value in _BOOLEANS:
            fatal = _BOOLEANS[value]
        else:
            raise InvalidArgument(f"invalid check option: {part.strip()}")
    return Checks(rules["skip"], fatal, rules["experimental"])


def lint(dockerfile: Dockerfile, stages: Sequence[Stage]) -> list[Finding]:
    """The warnings that need neither variables nor a base image. Steps are checked in the stages that are built."""
    steps = dockerfile.instructions
    starts = [step for step in steps if step.name == "FROM"]
    findings = [*_check_casing(steps[steps.index(starts[0]) :]), *_check_stage_starts(starts)]
    for step in steps:
        findings += _check_description(step)
        if step.name == "MAINTAINER":
            text = "Maintainer instruction is deprecated in favor of using label"
            findings.append(Finding("MaintainerDeprecated", text, step.line))
        if step.gap:
            findings.append(Finding("NoEmptyContinuation", "Empty continuation line", step.last))
    for stage in stages:
        findings += _check_stage(stage)
    return sorted(findings, key=lambda finding: finding.line)


def invalid_defaults(plan: Plan, automatic: Mapping[str, str], budget: Budget) -> list[Finding]:
    """Warnings about base images whose names are invalid unless the request has build arguments."""
    defaults = BuildArguments({}, automatic, budget)
    findings = []
    try:
        for step in plan.meta:
            for word in step.args:
                defaults.declare_meta(word, plan.escape)
        for stage in plan.stages:
            written = stage.start.args[0]
            if "$" in written and not _is_base_name(defaults.expand_meta(written, plan.escape), plan):
                text = f"Default value for ARG {written} results in empty or invalid base image name"
                findings.append(Finding("InvalidDefaultArgInFrom", text, stage.start.line))
    except InvalidArgument:
        return findings  # the build reports the error, unless the request's arguments avoid it
    return findings


def _is_base_name(name: str, plan: Plan) -> bool:
    try:
        references.parse(name)
    except InvalidArgument:
        return plan.find(name, by_name_only=True) is not None
    return True


def shell_form(step: Instruction) -> list[Finding]:
    """A warning about a command that the default shell would run, which passes on no signals."""
    if step.name not in ("CMD", "ENTRYPOINT") or step.json or not step.args:
        return []
    text = f"JSON arguments recommended for {step.name} to prevent unintended behavior related to OS signals"
    return [Finding("JSONArgsRecommended", text, step.line)]


def shell_forms(plan: Plan) -> Iterator[Finding]:
    """The warnings of `shell_form` without a build, which would also see the SHELL of a base image."""
    with_shell: set[int] = set()
    for stage in plan.stages:
        base = plan.find(stage.start.args[0], stage.index, by_name_only=True)
        if base is not None and base.index in with_shell:
            with_shell.add(stage.index)
        for step in stage.steps:
            if step.name == "SHELL":
                with_shell.add(stage.index)
            elif stage.index not in with_shell:
                yield from shell_form(step)


def check_undefined(names: Sequence[str], line: int, known: Collection[str], budget: Budget) -> list[Finding]:
    """Warnings about undefined variables in a step. `known`: what may have been meant. Raises InvalidArgument."""
    return [
        Finding("UndefinedVar", f"Usage of undefined variable '${name}'{_suggest_name(name, known, budget, '$')}", line)
        for name in names
    ]


def check_undeclared(names: Sequence[str], line: int, known: Collection[str], budget: Budget) -> list[Finding]:
    """Warnings about undefined variables in a FROM. Raises InvalidArgument."""
    return [
        Finding(
            "UndefinedArgInFrom", f"FROM argument '{name}' is not declared{_suggest_name(name, known, budget)}", line
        )
        for name in names
    ]


def _suggest_name(name: str, known: Collection[str], budget: Budget, mark: str = "") -> str:
    budget.spend(100 + 5 * len(known))
    near = find_nearest(name, known)
    return f" (did you mean {mark}{near}?)" if near else ""


def relative_workdir(path: str, line: int) -> list[Finding]:
    """A warning about the first WORKDIR, unless the path is absolute."""
    text = f'Relative workdir "{path}" can have unexpected results if the base image changes'
    return [] if path.startswith("/") else [Finding("WorkdirRelativePath", text, line)]


def other_platform(image: str, own: object, wanted: object, line: int) -> Finding:
    """A warning about a base image that is for another platform than the stage."""
    text = f'Base image {image} was pulled with platform "{own}", expected "{wanted}" for current build'
    return Finding("InvalidBaseImagePlatform", text, line)


def _check_casing(steps: Sequence[Instruction]) -> Iterator[Finding]:
    written = [(step, step.text.split()[0]) for step in steps]
    lower, upper = (sum(map(case, (word for _, word in written))) for case in (str.islower, str.isupper))
    wanted = "lowercase" if lower > upper else "uppercase"
    for step, word in written:
        if word != (word.upper() if wanted == "uppercase" else word.lower()):
            text = f"Command '{word}' should match the case of the command majority ({wanted})"
            yield Finding("ConsistentInstructionCasing", text, step.line)


def _check_stage_starts(starts: Sequence[Instruction]) -> Iterator[Finding]:
    """What is wrong with the beginnings of stages."""
    before: set[str] = set()
    for start in starts:
        yield from _check_platform(start)
        if len(start.args) == 1:
            continue
        keyword, name = start.args[1:]
        own = start.text.split()[0]
        if keyword.isupper() != own.isupper():
            text = f"'{keyword}' and '{own}' keywords' casing do not match"
            yield Finding("FromAsCasing", text, start.line)
        if name != name.lower():
            yield Finding("StageNameCasing", f"Stage name '{name}' should be lowercase", start.line)
        if name.lower() in ("context", "scratch"):
            text = f'Stage name should not use the same name as reserved stage "{name.lower()}"'
            yield Finding("ReservedStageName", text, start.line)
        if name.lower() in before:
            text = f'Duplicate stage name "{name.lower()}", stage names should be unique'
            yield Finding("DuplicateStageName", text, start.line)
        before.add(name.lower())


def _check_stage(stage: Stage) -> Iterator[Finding]:
    last = {step.name: step for step in stage.steps}
    for step in stage.steps:
        if not step.line:
            continue
        yield from _check_step(step)
        if step.name in ("CMD", "ENTRYPOINT", "HEALTHCHECK") and last[step.name] is not step:
            why = "should not be used in the same stage because only the last one will be used"
            yield Finding("MultipleInstructionsDisallowed", f"Multiple {step.name} instructions {why}", step.line)


def _check_description(step: Instruction) -> Iterator[Finding]:
    """A comment directly above a stage or an argument is its description, and begins with its name."""
    if step.name not in ("FROM", "ARG") or not step.comments or _CHECK_COMMENT.match(step.comments[-1]):
        return
    if step.name == "FROM":
        names = [name.lower() for name in step.args[2:]]
    else:
        names = [word.partition("=")[0] for word in step.args]
    if names and step.comments[-1].split()[0] not in names:
        example = names[0] if len(names) == 1 else "<arg_key>"
        text = f"Comment for {step.name} should follow the format: `# {example} <description>`"
        yield Finding("InvalidDefinitionDescription", text, step.line)


def _check_platform(start: Instruction) -> Iterator[Finding]:
    """A fixed platform keeps a stage from being built for another one, unless the stage's name says so."""
    wanted, stage = start.flags.get("platform", ""), "".join(start.args[2:])
    if wanted in ("$TARGETPLATFORM", "${TARGETPLATFORM}"):
        text = f"Setting platform to predefined {wanted} in FROM is redundant as this is the default behavior"
        yield Finding("RedundantTargetPlatform", text, start.line)
    elif wanted and "$" not in wanted and not any(part and part in stage.lower() for part in wanted.split("/")):
        text = f'FROM --platform flag should not use constant value "{wanted}"'
        yield Finding("FromPlatformFlagConstDisallowed", text, start.line)


def _check_step(step: Instruction) -> Iterator[Finding]:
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
            if _SECRET.search(name) and not _NOT_SECRET.search(name):
                text = f'Do not use ARG or ENV instructions for sensitive data ({step.name} "{name}")'
                yield Finding("SecretsUsedInArgOrEnv", text, step.line)
