"""Plays sequences on both engines, and says what they differ in."""

import json
import os
import re
import shutil
import subprocess
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from http.client import RemoteDisconnected
from urllib.parse import quote

from lab.paths import newer
from lab.unixhttp import ask
from tests.differential import compare, normalize
from tests.differential.compare import Difference, Outcome
from tests.differential.generator.flags import flags
from tests.differential.generator.generate import ASKED, Help
from tests.differential.generator.known_differences.commands import (
    KNOWN_DIFFERENCES,
    after_failed_commits,
    after_failed_starts,
    meant,
    same_words,
    with_health_checks,
)
from tests.differential.generator.known_differences.conditions import NOT_SENT, REFUSED
from tests.differential.generator.known_differences.entry import KnownDifference
from tests.differential.generator.known_differences.requests import REQUESTED
from tests.differential.generator.requests import Request
from tests.differential.generator.sequence import Command, Sequence
from tests.differential.generator.snapshot import LOOK, Surveyor, members_by_name, structure_outcome
from tests.differential.generator.tools import Derived
from tests.differential.run import Engine, run_program

TAG = "gen"
TRIES = 3
_NAMED = re.compile(r"gen[\w-]*|\b(sv|veth)[0-9a-f]{7,}|\d+|<[^>]*>")
"""Names and numbers in values. A container's link has another name in each play."""


def read_help(engine: Engine) -> Help:
    """What flags the engine's docker CLI has."""
    environment = os.environ | {"DOCKER_API_VERSION": engine.version}  # the CLI hides the flags of later versions
    return {
        name: flags(subprocess.check_output([engine.program, *name.split(), "--help"], env=environment, text=True))
        for name in ASKED
    }


def kind(found: Difference) -> str:
    """What sort of difference it is: the place and both values without names and numbers."""
    place = re.sub(r"gen[\w-]*|<[^>]*>|/\d+(?=/|$)", "*", found.place)
    values = (_NAMED.sub("*", value)[:160] for value in (found.shoald, found.dockerd))
    return " | ".join((place, *values))


def every_time(play: Callable[[], list[Difference]]) -> list[Difference]:
    """The differences whose kinds show in each of `TRIES` plays."""
    found = play()
    for _ in range(TRIES - 1):
        if not found:
            break
        again = {kind(difference) for difference in play()}
        found = [difference for difference in found if kind(difference) in again]
    return found


@dataclass(frozen=True)
class Runner:
    """Two engines that nobody else uses."""

    dockerd: Engine
    shoald: Engine
    surveyors: dict[Engine, Surveyor]
    used: set[KnownDifference] = field(default_factory=set)
    """The entries that have accepted a difference."""

    def play(self, sequence: Sequence) -> list[Difference]:
        """What is not meant, with places that begin with a command's name or `end`; each shows every time, for
        dockerd answers some requests before it has done what they ask for."""
        found = every_time(lambda: self.play_once(sequence))
        if found and self.surveyors[self.dockerd].counts_removed():
            # Now and then dockerd goes on counting a container that it has removed, until the daemon ends.
            found = [difference for difference in found if not _COUNTS.match(difference.place)]
        return found

    def play_once(self, sequence: Sequence) -> list[Difference]:
        """As `play`, with what differed by chance."""
        with ThreadPoolExecutor(2) as pool:
            theirs, ours = pool.map(lambda engine: self._run(sequence, engine), (self.dockerd, self.shoald))
        return compare_outcomes(sequence, ours, theirs, self.used)

    def _run(self, sequence: Sequence, engine: Engine) -> list[Outcome]:
        directory = engine.scratch / TAG
        directory.mkdir(parents=True)
        places = {str(directory): "<dir>", str(engine.socket): "<socket>"}
        environment = engine.environment(TAG, directory) | SHORT_LIVED
        began = time.time()
        values = {"N": TAG, "DIR": str(directory), "LOOK": LOOK, "SINCE": f"{began:.9f}"}
        surveyor = self.surveyors[engine]

        def step(command: Command) -> Outcome:
            if isinstance(command, Derived):
                return _derived(engine, command, *Command(command.verb, (), command.rest).filled(values))
            if isinstance(command, Request):
                asked = _asked(engine, *command.filled(values))
                # Programs tell most faults apart by their status alone.
                return asked if command.flags else replace(asked, err="")
            words = [str(engine.program), *command.filled(values | {"NOW": f"{time.time():.9f}"})]
            if "0s" in words and "--until" in words:
                # The CLI sends whole seconds: what came in this second would be left out, or not.
                time.sleep(1 - time.time() % 1)
            outcome = structure_outcome(run_program(words, directory, environment, places))
            outcome = replace(outcome, out=_CUT_OFF.sub("(cut off)", outcome.out))
            if _MAKING & {*command.verb}:
                outcome = replace(outcome, out=_DIGEST.sub("(digest)", outcome.out))
            if any("{{.Labels}}" in word for word in words):  # the docker CLI writes labels in any order
                outcome = replace(outcome, out="\n".join(map(_sorted_words, outcome.out.splitlines())))
            if "inspect" in command.verb and '"IPAM"' in outcome.out:
                found = [
                    members_by_name(network) if "IPAM" in network else network for network in json.loads(outcome.out)
                ]
                outcome = replace(outcome, out=json.dumps(found))
            if _UNORDERED & {*command.verb}:
                # By what is compared of them: an identity may come before or after a word.
                lines = sorted(map(normalize.text, outcome.out.splitlines()))
                if "events" in command.verb:
                    lines = sorted({*lines})  # how often each came is compared at the end, by `survey.events`
                outcome = replace(outcome, out="\n".join(lines))
            if "top" in command.verb:
                outcome = replace(outcome, out=re.sub(r"\d+", "(number)", outcome.out))
            return outcome

        try:
            played = []
            for command in sequence:
                since, outcome = time.time(), step(command)
                refused = _name(command) in ("run", "create") and outcome.code not in (0, 201)
                played += [outcome, surveyor.made_in_vain(since) if refused else Outcome(0, "", "")]
            survey = surveyor.survey(began)
        finally:
            left = surveyor.clear()
            shutil.rmtree(directory, ignore_errors=True)
        return [*played, replace(survey, out=survey.out.replace(str(directory), "<dir>")), left]


def _also_meant(sequence: Sequence, outcomes: list[Outcome]) -> tuple[KnownDifference, ...]:
    """The entries that count only for sequences with certain commands. `outcomes`: dockerd's, for each command."""
    requested = any(isinstance(command, Request) for command in sequence)
    failed = [command for command, outcome in zip(sequence, outcomes, strict=False) if _refused(outcome)]
    starts = sum(_starts(command) for command in failed)
    commits = sum(_name(command) == "commit" or command.verb[-1].startswith("/commit") for command in failed)
    checks = set(_health_checks(sequence))
    lists = (
        (requested, REQUESTED),
        (starts, after_failed_starts(starts)),
        (commits, after_failed_commits(commits)),
        (checks, with_health_checks(checks)),
    )
    return tuple(entry for counts, entries in lists if counts for entry in entries)


def _refused(outcome: Outcome) -> bool:
    return outcome.code >= 400 or "Error response from daemon" in outcome.err


def _not_sent(command: Command, outcome: Outcome) -> bool:
    """Whether the docker CLI itself has refused to create an object."""
    if isinstance(command, Request):
        return False
    return outcome.code == 125 if _name(command) == "run" else _name(command).endswith("create") and outcome.code != 0


def _starts(command: Command) -> int:
    """How many containers the command starts, at most."""
    verb = _name(command).removeprefix("container ")
    if verb in ("start", "restart") and not isinstance(command, Request):
        return max(1, len(command.rest))
    return int(verb in ("run", "start", "restart"))


def _health_checks(sequence: Sequence) -> Iterator[str]:
    """Their commands, as in the events of dockerd."""
    for name, *value in (flag for command in sequence for flag in command.flags):
        if name == "--health-cmd":
            yield f"/bin/sh -c {value[0]}"
        elif name == "Healthcheck":
            match json.loads(value[0]):
                case {"Test": ["CMD", *words]}:
                    yield " ".join(words)
                case {"Test": ["CMD-SHELL", script]}:
                    yield f"/bin/sh -c {script}"


def _name(command: Command) -> str:
    """Its place in what differs. A request that makes something has the name of the command that sends it."""
    if isinstance(command, Request):
        method, path = command.verb
        room, _, rest = path.partition("?")[0].strip("/").partition("/")
        verb = rest.rpartition("/")[2]
        if method == "POST" and verb:
            return verb if room == "containers" else f"{room[:-1]} {verb}"
        return f"{method} {room} {verb}".rstrip()
    return " ".join(command.verb[:2] if command.verb[0] in _ROOMS else command.verb[:1])


def _derived(engine: Engine, command: Derived, method: str, path: str, source: str, variant: str) -> Outcome:
    first = ask(engine.socket, "GET", f"/v{engine.version}{quote(source)}")
    if first.status != 200:
        return Outcome(first.status, "", "")
    return _asked(engine, method, path, command.derive(first.body, variant))


def _asked(engine: Engine, method: str, path: str, body: str | bytes) -> Outcome:
    """The response to a request, told as the docker CLI tells it."""
    path, headers = quote(path, safe="/?&=%+"), {"Content-Type": "application/json"} if body else {}
    try:
        answer = ask(engine.socket, method, f"/v{engine.version}{path}", body or None, headers)
    except RemoteDisconnected:
        return Outcome(0, "", "(hung up without an answer)\n")
    text = answer.body.decode(errors="backslashreplace")
    if answer.status >= 400:
        return Outcome(answer.status, "", f"Error response from daemon: {answer.message}\n" if text else "")
    made = normalize.parse(text)
    if isinstance(made, list) and path.startswith("/networks"):  # these have no order
        text = json.dumps(sorted(made, key=str))
    if not isinstance(made, dict) or "create" not in path:
        return Outcome(answer.status, text, "")
    warnings = made.pop("Warnings", None)
    warning_text = "".join(f"WARNING: {warning}\n" for warning in warnings) if isinstance(warnings, list) else ""
    return Outcome(answer.status, json.dumps(made), warning_text)


def _sorted_words(line: str) -> str:
    return " ".join(sorted(re.split("[ ,]", line)))


SHORT_LIVED = {"GOGC": "off", "GOMAXPROCS": "1"}
"""For the docker CLI: it spends most of its time on its own start."""
_ROOMS = ("network", "volume", "container", "image", "system")
_CUT_OFF = re.compile(r"([0-9a-f]{14}|/tmp/differ-\w+)…")
"""The beginning of an identity, or of this run's directory, in a list."""
_DIGEST = re.compile(r"sha256:[0-9a-f]{64}")
_MAKING = {"commit", "import", "events", "rmi", "image", "prune"}
"""Commands that name images of the sequence: their digests have the time of their making."""
_COUNTS = re.compile(r"(info|system df)\.")
_UNORDERED = {"images", "image", "prune", "events", "diff"}
"""Images of the same age have no order, nor what is removed at once, nor events of one moment, nor changed files."""


def duel(dockerd: Engine, shoald: Engine) -> Runner:
    """The engines have the images of `tests.differential.images`."""
    # The client of dockerd 28 takes three times as long to start.
    dockerd, shoald = (replace(engine, program=newer("docker")) for engine in (dockerd, shoald))
    surveyors = {engine: Surveyor(engine) for engine in (dockerd, shoald)}
    for surveyor in surveyors.values():
        surveyor.clear()
    return Runner(dockerd, shoald, surveyors)


def unused_entries(used: set[KnownDifference]) -> list[str]:
    """The entries that accepted nothing, for a report. After a long search, they may no longer apply."""
    return [
        f"unused: {entry.reason} ({entry.shoald})" for entry in (*KNOWN_DIFFERENCES, *REQUESTED) if entry not in used
    ]


def compare_outcomes(
    sequence: Sequence, ours: list[Outcome], theirs: list[Outcome], used: set[KnownDifference] | None = None
) -> list[Difference]:
    """What is not accepted. The outcomes are those of `Runner._run`. The entries that apply are added to `used`."""
    steps: list[tuple[str, tuple[str, ...]]] = []
    commands: tuple[str, ...] = ()
    for command, outcome in zip(sequence, theirs[::2], strict=False):
        text = " ".join((*command.verb, command.body) if isinstance(command, Request) else command.words)
        mark = REFUSED if _refused(outcome) else NOT_SENT if _not_sent(command, outcome) else ""
        commands += (f"{text} {mark}" if mark else text,)
        steps += [(_name(command), commands), ("in vain", commands)]
    steps += [("end", (*commands, "")), ("left", (*commands, ""))]
    return list(_differences(steps, ours, theirs, _also_meant(sequence, theirs[::2]), set() if used is None else used))


def _differences(
    steps: Iterable[tuple[str, tuple[str, ...]]],
    ours: list[Outcome],
    theirs: list[Outcome],
    more: tuple[KnownDifference, ...],
    used: set[KnownDifference],
) -> Iterator[Difference]:
    """Where a command succeeds on one engine alone, or fails for another reason, what follows differs, too."""
    for (name, commands), left, right in zip(steps, ours, theirs, strict=True):
        found = compare.differences(0, left, right)
        found = [replace(difference, place=name + difference.place[1:], commands=commands) for difference in found]
        known = {difference: meant(difference, more) for difference in found}
        used.update(filter(None, known.values()))
        if any(entry is not None and entry.ends for entry in known.values()):
            return
        new = [difference for difference, entry in known.items() if entry is None and not same_words(difference)]
        yield from new
        if any(".json" not in difference.place for difference in new):
            return
