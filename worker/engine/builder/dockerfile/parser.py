"""Parses a Dockerfile: directives, logical lines, and instructions with their flags and arguments. Pure.

Invariant: `parse` returns only valid instructions: known names, known flags, and the right number of arguments. Errors
that depend on variables or files are found when the step runs. Error messages are dockerd's.
"""

import re
from collections.abc import Iterator, Sequence
from functools import cached_property

import msgspec

from api.errors import InvalidArgument
from base.spelling import find_nearest
from worker.engine.builder.dockerfile.budget import INSTRUCTIONS_MAX, WORDS_MAX, Budget, check_count
from worker.engine.builder.dockerfile.flags import BadFlag, Flags
from worker.engine.builder.dockerfile.heredocs import Heredoc, has_blank, join_marks, parse_opening, read_content
from worker.engine.builder.dockerfile.words import word_spans, words_of

_DIRECTIVE = re.compile(r"^#\s*([a-zA-Z][a-zA-Z0-9]*)\s*=\s*(\S.*)$")
_BLANK = re.compile(r"[\t\v\f\r ]+")
_ONBUILD = re.compile(r"^\s*ONBUILD\s*", re.IGNORECASE)
_WITH_DOCUMENTS = re.compile(r"(ONBUILD\s+)?(ADD|COPY|RUN)\s", re.IGNORECASE)

INSTRUCTIONS = frozenset(
    {"ADD", "ARG", "CMD", "COPY", "ENTRYPOINT", "ENV", "EXPOSE", "FROM", "HEALTHCHECK", "LABEL", "MAINTAINER",
     "ONBUILD", "RUN", "SHELL", "STOPSIGNAL", "USER", "VOLUME", "WORKDIR"}
)  # fmt: skip
_JSON_OR_TEXT = frozenset({"CMD", "ENTRYPOINT", "RUN", "SHELL", "HEALTHCHECK"})
_JSON_OR_WORDS = frozenset({"ADD", "COPY", "VOLUME"})
_ONE_TEXT = frozenset({"MAINTAINER", "STOPSIGNAL", "USER", "WORKDIR"})


class Instruction(msgspec.Struct, frozen=True):
    """One instruction as written."""

    name: str
    """Upper case."""
    args: tuple[str, ...]
    """JSON elements, words, one text, or NAME=VALUE words. Quotes and variables are still in them."""
    text: str
    """The whole logical line, as shown."""
    line: int
    """The first line, counted from 1."""
    json: bool = False
    """The arguments came as a JSON array."""
    flags: dict[str, str] = msgspec.field(default_factory=dict)
    many: dict[str, list[str]] = msgspec.field(default_factory=dict)
    """Flags that can be repeated."""
    literal: bool = False
    """The instruction was made from the request's labels, so it contains no variables."""
    documents: tuple[Heredoc, ...] = ()
    last: int = 0
    """The last line."""
    gap: bool = False
    """There is an empty line within the instruction."""
    comments: tuple[str, ...] = ()
    """The comments directly above, without `#`."""


class Dockerfile(msgspec.Struct, frozen=True):
    """A whole file."""

    instructions: tuple[Instruction, ...]
    escape: str = "\\"
    check: str = ""
    """The value of the `check` directive."""


class Line(msgspec.Struct, frozen=True):
    """One logical line with its heredocs."""

    text: str
    first: int
    last: int
    documents: tuple[Heredoc, ...] = ()
    gap: bool = False
    """One of its lines is empty."""
    comments: tuple[str, ...] = ()


class BadLine(InvalidArgument):
    """Something is wrong with a line of the Dockerfile, counted from 1."""

    def __init__(self, message: str, line: int, last: int = 0, *, legacy_message: str = "") -> None:
        super().__init__(message, legacy_message=legacy_message)
        self.line = line
        self.last = max(last, line)


def parse(text: str) -> Dockerfile:
    """Read a Dockerfile. Raises BadLine."""
    text = text.removeprefix("\ufeff").replace("\r\n", "\n")
    if "\n" not in text:  # a single \r ends lines in files of old Macs, and is a blank in all other files
        text = text.replace("\r", "\n")
    lines = text.removesuffix("\n").split("\n")
    directives = _parse_directives(lines)
    escape = directives.get("escape", "\\")
    instructions: list[Instruction] = []
    for line in _Lines(lines, escape).read(len(directives)):
        if len(instructions) == INSTRUCTIONS_MAX:
            raise bad_line(line.first, f"too many instructions: the limit is {INSTRUCTIONS_MAX:,}")
        instructions.append(parse_instruction(line, escape))
    if not instructions:
        raise BadLine("failed to parse Dockerfile: file with no instructions", 1)
    return Dockerfile(tuple(instructions), escape, directives.get("check", ""))


def _parse_directives(lines: list[str]) -> dict[str, str]:
    """The directives, which must be at the top of the file."""
    seen: dict[str, str] = {}
    for number, line in enumerate(lines, 1):
        match = _DIRECTIVE.match(line.strip())
        if match is None or match[1].lower() not in ("escape", "syntax", "check"):
            break
        name, value = match[1].lower(), match[2]
        if name in seen:
            raise BadLine(f"failed to parse Dockerfile: only one {name} parser directive can be used", number)
        if name == "escape" and value not in ("\\", "`"):
            why = f"invalid escape token '{value}' does not match ` or \\"
            raise BadLine(f"failed to parse Dockerfile: {why}", number)
        seen[name] = value
    return seen


class _Lines:
    """Joins the lines of a file to logical lines."""

    def __init__(self, lines: list[str], escape: str) -> None:
        self._lines = lines
        self._escape = escape

    def read(self, number: int) -> Iterator[Line]:
        """The logical lines after the first `number` lines. Raises BadLine."""
        parts: list[str] = []
        comments: list[str] = []
        start = 0
        gap = False
        while number < len(self._lines):
            line = self._lines[number]
            number += 1
            stripped = line.strip()
            if stripped.startswith("#") or not stripped:
                comment = stripped[1:].lstrip()
                if start:
                    gap = gap or not stripped
                elif comment:
                    comments.append(comment)
                else:
                    comments.clear()
                continue
            if not start:
                start = number
                line = line.lstrip()
            bare = line.rstrip(" \t")
            if bare.endswith(self._escape) and not bare.endswith(2 * self._escape):
                parts.append(bare[:-1])
                continue
            text = "".join([*parts, line])
            documents = self.read_documents(text, number, start)
            number += sum(document.content.count("\n") + 1 for document in documents)
            yield Line(text.strip(), start, number, documents, gap, tuple(comments))
            parts.clear()
            comments.clear()
            start = 0
            gap = False
        if start:
            yield Line("".join(parts).strip(), start, number, gap=gap, comments=tuple(comments))

    def read_documents(self, text: str, at: int, start: int) -> tuple[Heredoc, ...]:
        """The heredocs of the instruction in line `start`, whose content begins at index `at`. Raises BadLine."""
        if "<<" not in text or _WITH_DOCUMENTS.match(text) is None:
            return ()
        rest = (self._lines[number] for number in range(at, len(self._lines)))
        documents = []
        for word in join_marks(words_of(text, self._escape)):
            wanted = parse_opening(word, self._escape)
            if wanted is None:
                continue
            if has_blank(word) and self._last_index.get(wanted.name, -1) < at:
                continue  # no line ends it, so it is something else, such as the shift in `$((1 << 4))`
            document = read_content(wanted, rest)
            if document is None:
                raise BadLine("unterminated heredoc", start, len(self._lines))
            documents.append(document)
        return tuple(documents)

    @cached_property
    def _last_index(self) -> dict[str, int]:
        """Where each text last stands alone in a line, after any tabs."""
        return {line.lstrip("\t"): index for index, line in enumerate(self._lines)}


def parse_instruction(line: Line, escape: str = "\\") -> Instruction:
    """Parse one logical line. Raises BadLine with all of its lines."""
    try:
        return _parse_instruction(line, escape)
    except BadLine as error:
        error.last = max(error.last, line.last)
        raise


def _parse_instruction(line: Line, escape: str) -> Instruction:
    name, *more = _BLANK.split(line.text, maxsplit=1)
    name = name.upper()
    if name not in INSTRUCTIONS:
        raise bad_line(
            line.first, f"unknown instruction: {name}{_suggest_instruction(name)}", f"unknown instruction: {name}"
        )
    flags, rest = _parse_flags(name, more[0].strip() if more else "", line.first, escape)
    try:
        json, args = _parse_arguments(name, rest, escape)
        check_count(len(args), WORDS_MAX, f"arguments of {name}")
    except InvalidArgument as error:
        raise BadLine(error.message, line.first, line.last) from None
    if line.documents and name in ("ADD", "COPY"):
        args = join_marks(args)
    instruction = Instruction(
        name,
        tuple(args),
        line.text,
        line.first,
        json,
        flags.one,
        flags.many,
        documents=line.documents,
        last=line.last,
        gap=line.gap,
        comments=line.comments,
    )
    _check_argument_count(instruction)
    if name == "ONBUILD":
        _check_trigger(instruction, escape)
    return instruction


def bad_line(line: int, why: str, legacy_message: str = "") -> BadLine:
    """An error about a line. `legacy_message`: the message for API 1.24, if it differs."""
    return BadLine(
        f"dockerfile parse error on line {line}: {why}",
        line,
        legacy_message=f"dockerfile parse error line {line}: {legacy_message or why}",
    )


def _suggest_instruction(word: str) -> str:
    """A question with the instruction that is most similar to a misspelt word; "" if none is similar."""
    near = find_nearest(word, sorted(INSTRUCTIONS))
    return f" (did you mean {near}?)" if near else ""


def _parse_flags(name: str, rest: str, line: int, escape: str) -> tuple[Flags, str]:
    """Parse leading `--key=value` words. A single `--` ends the flags."""
    flags = Flags()
    if not rest.startswith("--"):
        return flags, rest
    for count, (start, end) in enumerate(word_spans(rest, escape)):
        word = rest[start:end]
        if not word.startswith("--"):
            return flags, rest[start:]
        if word == "--":
            return flags, rest[end:].lstrip()
        if count == WORDS_MAX:
            raise bad_line(line, f"too many flags of {name}: the limit is {WORDS_MAX:,}")
        try:
            flags.add(name, word, escape)
        except BadFlag as error:
            raise bad_line(line, str(error), error.legacy_message) from None
    return flags, ""


def _parse_arguments(name: str, rest: str, escape: str) -> tuple[bool, list[str]]:
    if not rest:
        return False, []
    if name in _JSON_OR_TEXT or name in _JSON_OR_WORDS:
        body, kind = rest, ""
        if name == "HEALTHCHECK":
            kind, body = (*_BLANK.split(rest, maxsplit=1), "")[:2]
        listed = json_list(body)
        prefix = [kind] if kind else []
        if listed is not None:
            return True, prefix + listed
        return False, prefix + (_BLANK.split(rest) if name in _JSON_OR_WORDS else [body] if body else [])
    if name in ("ENV", "LABEL"):
        return False, parse_pairs(name, rest, escape)
    if name in ("ARG", "EXPOSE", "FROM"):
        return False, words_of(rest, escape) if name == "ARG" else _BLANK.split(rest)
    return False, [rest]


def json_list(text: str) -> list[str] | None:
    """A JSON array of strings; None for text that is not a JSON array. Raises InvalidArgument for an array with other
    values."""
    if not text.startswith("["):
        return None
    try:
        decoded = msgspec.json.decode(text)
    except msgspec.DecodeError, UnicodeEncodeError:
        return None
    except RecursionError:
        decoded = [[]]  # arrays within arrays, whether they end or not
    if not all(isinstance(item, str) for item in decoded):
        raise InvalidArgument(
            "failed to parse Dockerfile: when using JSON array syntax, arrays must be comprised of strings only"
        )
    return list(decoded)


def parse_pairs(name: str, rest: str, escape: str = "\\") -> list[str]:
    """The NAME=VALUE words of ENV and LABEL, unchanged. The old form `NAME VALUE ...` gives one word."""
    words = words_of(rest, escape)
    if words and "=" not in words[0]:
        key, _, value = _BLANK.sub(" ", rest, count=1).partition(" ")
        if not value:
            raise InvalidArgument(f"failed to parse Dockerfile: {name} must have two arguments")
        return [f"{key}={value}"]
    for word in words:
        if "=" not in word:
            raise InvalidArgument(
                f'failed to parse Dockerfile: Syntax error - can\'t find = in "{word}". Must be of the form: name=value'
            )
    return words


def trigger_of(onbuild: Instruction) -> str:
    """The instruction inside an ONBUILD, with its heredocs."""
    return _ONBUILD.sub("", onbuild.text) + "".join(
        f"\n{document.content}{document.name}" for document in onbuild.documents
    )


def parse_trigger(text: str, line: int) -> Instruction:
    """Parse a result of `trigger_of` for the FROM in `line`. Raises InvalidArgument."""
    first, *rest = text.split("\n")
    documents = _Lines(rest, "\\").read_documents(first + " ", 0, line)
    return parse_instruction(Line(first if documents else text, line, line, documents))


def parse_triggers(texts: Sequence[str], line: int, budget: Budget) -> list[Instruction]:
    """Parse the ONBUILD instructions of a base image. Raises InvalidArgument."""
    check_count(len(texts), INSTRUCTIONS_MAX, "ONBUILD triggers in the base image")
    triggers = []
    for text in texts:
        budget.spend(20 + len(text) // 4)  # each stage can have the same base
        try:
            triggers.append(parse_trigger(text, line))
        except InvalidArgument as error:
            raise InvalidArgument(f"the base image has a bad ONBUILD trigger {text!r}: {error.message}") from None
    return triggers


def _check_trigger(instruction: Instruction, escape: str) -> None:
    text = _ONBUILD.sub("", instruction.text)
    word = _BLANK.split(text, maxsplit=1)[0].upper()
    if word == "ONBUILD":
        raise bad_line(instruction.line, "Chaining ONBUILD via `ONBUILD ONBUILD` isn't allowed")
    if word in ("MAINTAINER", "FROM"):
        raise bad_line(instruction.line, f"{word} isn't allowed as an ONBUILD trigger")
    parse_instruction(Line(text, instruction.line, instruction.last, instruction.documents), escape)


def _check_argument_count(instruction: Instruction) -> None:
    """The number of arguments."""
    name, args, line = instruction.name, instruction.args, instruction.line
    if name in ("ADD", "COPY") and len(args) < 2:
        if not args:
            raise bad_line(line, f"{name} requires at least two arguments")
        why = "but only one was provided. Destination could not be determined"
        raise bad_line(line, f"{name} requires at least two arguments, {why}")
    if name in _ONE_TEXT and not args:
        raise bad_line(line, f"{name} requires exactly one argument")
    if name == "FROM" and not (len(args) == 1 or (len(args) == 3 and args[1].lower() == "as")):
        raise bad_line(line, "FROM requires either one or three arguments")
    if name == "SHELL" and args and not instruction.json:
        raise bad_line(line, "SHELL requires the arguments to be in JSON form")
    if name in ("ARG", "ENV", "EXPOSE", "LABEL", "ONBUILD", "VOLUME", "HEALTHCHECK", "SHELL") and not args:
        raise bad_line(line, f"{name} requires at least one argument")
    if name in ("ARG", "ENV", "LABEL") and any(word.startswith("=") for word in args):
        raise bad_line(line, f"{name} names can not be blank")
