"""Plays sequences on two swarms of a node each, and says what they differ in."""

import contextlib
import re
import shutil
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from pathlib import Path
from tempfile import TemporaryDirectory

from lab.lab import Lab, running
from lab.state import Engine as Kind
from tests.differential import compare
from tests.differential.compare import Difference, Outcome
from tests.differential.engines import NEWEST
from tests.differential.generator import sequence as drawn
from tests.differential.generator.runner import SHORT_LIVED, TRIES, every_time
from tests.differential.generator.swarm import settling
from tests.differential.generator.swarm.draw import alone
from tests.differential.generator.swarm.known_differences import divergences
from tests.differential.generator.swarm.known_differences.divergences import Snapshot
from tests.differential.generator.swarm.known_differences.values import meant
from tests.differential.generator.swarm.poller import Poller, pause
from tests.differential.generator.swarm.snapshot import Surveyor, progress
from tests.differential.run import Engine, run_step

SETTLED_S = 90.0
CALM_S = 1.0
"""A swarm in which nothing has happened for this time has come to rest, whatever it still lacks."""
STUCK_S = 20.0
"""An update that is only watched is silent for half of this time. After all of it nothing more will come: its next task
has no node, or it is one of dockerd's rollbacks that never end."""
LOOK_S = 0.5
_ACCIDENT = "Pool overlaps with other one on this address space"
"""dockerd's node refuses a new network in the place of another one that it has not left yet."""
_IDENTITY = re.compile(r"^(?=[a-z]*[0-9])(?:[0-9a-z]{12}|[0-9a-z]{25})(?=\s|$)", re.MULTILINE)
"""The first column of a list."""
_SLOT = re.compile(r"(?<=\w)\.\d+(?= )")
_BROKEN_OFF = re.compile(r"^failed to (create|update) service ", re.MULTILINE)
"""Of a stack's deployment."""
_LOOKS = {"ls", "ps", "inspect", "services", "logs"}
_SHOWN = (
    ("service inspect", r"end\.json/services/.*"),
    (r"(service|stack|node) ps", r"end\.json/(waited|tasks/[^/]*(/\d+/(State|wanted|Err|ports/Ports))?)"),
    (r"ps|service logs", r"end\.json/(waited|tasks/[^/]*(/\d+/(State|wanted))?)"),
    (r"service ls|stack services", r"end\.json/tasks/[^/]*(/\d+/(State|wanted))?"),
)
"""Commands, and the places of a survey that these commands show."""


@dataclass(frozen=True)
class CommandResult:
    """What a command, or the last look, came to on one swarm."""

    outcome: Outcome
    around: tuple[Snapshot, Snapshot]
    """The sequence's services and tasks before and after."""


@dataclass(frozen=True)
class Runner:
    """Two swarms. Sequences of different tags may play at the same time."""

    dockerd: Engine
    shoald: Engine
    boards: dict[Engine, Poller]

    def play(self, sequence: drawn.Sequence, tag: str) -> list[Difference]:
        """What is not meant, and shows each time. Some things go by chance in both: the CLI sorts a service's networks
        by their identities."""
        return every_time(lambda: self.play_once(sequence, tag))

    def play_once(self, sequence: drawn.Sequence, tag: str) -> list[Difference]:
        """As `play`, with what differed by chance."""
        for _ in range(TRIES):
            with ThreadPoolExecutor(2) as pool:
                theirs, ours = pool.map(lambda engine: self._run(sequence, engine, tag), (self.dockerd, self.shoald))
            if _ACCIDENT not in theirs[-1].outcome.out:
                break
        names = [" ".join(command.verb[:2]) for command in sequence]
        command_lines = [" ".join(str(command).splitlines()) for command in sequence]
        return list(_differences([*names, "end"], ours, theirs, command_lines))

    def _run(self, sequence: drawn.Sequence, engine: Engine, tag: str) -> list[CommandResult]:
        directory = engine.scratch / tag
        directory.mkdir(parents=True)
        places = {str(directory): "<dir>", str(engine.socket): "<socket>"}
        environment = engine.environment(tag, directory) | SHORT_LIVED
        surveyor = Surveyor(engine, tag)
        board = self.boards[engine]

        def run(text: str) -> Outcome:
            return run_step(text, directory, environment, places)

        played: list[CommandResult] = []
        now: Snapshot = [], []
        try:
            for command in sequence:
                outcome = run(str(command))
                # The CLI goes through a stack's services as its own map happens to be walked.
                # Lines of several tasks, and tasks of one moment, have no order.
                mixed = command.verb[0] in ("stack", "ps") or {"logs", "ps"} & {*command.verb}
                text = _IDENTITY.sub("<swarm-id>", outcome.out)
                if "ps" in command.verb and command.verb[0] in ("service", "stack"):
                    text = _SLOT.sub(".(slot)", text)  # which slot an update begins with is chance
                lines = sorted(text.splitlines()) if mixed else [text]
                if _BROKEN_OFF.search(outcome.err):
                    lines.append("(broken off)")
                before = now
                if not _LOOKS & {*command.verb}:
                    _settle(board, tag)
                    now = _stop(board, surveyor, tag)
                played.append(CommandResult(replace(outcome, out="\n".join(lines)), (before, now)))
                if command.verb == ("stack", "rm") and not outcome.code:
                    _leave(surveyor, f"{tag}-k_")
            _stop(board, surveyor, tag)
            played.append(CommandResult(surveyor.survey(run), (now, now)))
        finally:
            if alone(sequence):
                run("docker node update --availability active m1")
            _clear(surveyor)
            shutil.rmtree(directory, ignore_errors=True)
        return played


def _differences(
    names: list[str], ours: list[CommandResult], theirs: list[CommandResult], told: list[str]
) -> Iterator[Difference]:
    """Where a command succeeds on one engine alone, or fails for another reason, what follows differs, too."""
    parted: list[tuple[str, divergences.Consequences]] = []
    for count, (name, left, right) in enumerate(zip(names, ours, theirs, strict=True), 1):
        sequence, now = "\n".join(told[:count]), (left.around[1], right.around[1])
        found = _between(name, left.outcome, right.outcome)
        found = [
            difference
            for difference in found
            if not any(divergences.follows(difference, *parting, *now) for parting in parted)
        ]
        if found and _shows_what_is_meant(name, *now, sequence):
            continue
        parted += divergences.diverged_services(left.around, right.around)
        parted += _going_on(left, right, sequence)
        entries = {difference: meant(difference, sequence) for difference in found}
        if any(entry is not None and entry.ends for entry in entries.values()):
            return
        new = [difference for difference, entry in entries.items() if entry is None]
        yield from new
        if any(".json" not in difference.place for difference in new):
            return


def _going_on(
    ours: CommandResult, theirs: CommandResult, sequence: str
) -> Iterator[tuple[str, divergences.Consequences]]:
    """The services that a command has changed while their tasks differed in listed ways."""
    found = _between("end", progress(*ours.around[0]), progress(*theirs.around[0]))
    for service in divergences.changed_services(ours.around, theirs.around):
        if divergences.apart(service, found, lambda each: meant(each, sequence)):
            yield service, divergences.GOES_ON


def _between(name: str, ours: Outcome, theirs: Outcome) -> list[Difference]:
    return [
        replace(difference, place=name + difference.place[1:]) for difference in compare.differences(0, ours, theirs)
    ]


def _shows_what_is_meant(command: str, ours: Snapshot, theirs: Snapshot, sequence: str) -> bool:
    """Whether a command shows updates or tasks, and these differ at this moment, in listed ways alone."""
    shown = next((place for commands, place in _SHOWN if re.fullmatch(commands, command)), None)
    if shown is None:
        return False
    found = [
        difference
        for difference in _between("end", progress(*ours), progress(*theirs))
        if re.fullmatch(shown, difference.place)
    ]
    return bool(found) and all(meant(difference, sequence) for difference in found)


def _settle(board: Poller, tag: str) -> None:
    """Wait until the swarm has done what it was asked for."""
    end, state, since = time.monotonic() + SETTLED_S, "", 0.0
    while (now := time.monotonic()) < end:
        services, tasks = board.read(tag)
        if (fresh := settling.state(services, tasks)) != state:
            state, since = fresh, now
        elif settling.restless(services, tasks):
            if now - since > STUCK_S:
                return
        elif now - since > CALM_S or settling.complete(services, tasks):
            return
        pause(LOOK_S)


def _stop(board: Poller, surveyor: Surveyor, tag: str) -> Snapshot:
    """Wait for the end of containers whose task is over: dockerd forgets a task before its container has stopped."""
    end = time.monotonic() + SETTLED_S
    while True:
        services, tasks = board.read(tag)
        if not settling.lingering(services, tasks, surveyor.containers()) or time.monotonic() > end:
            return services, tasks
        pause(LOOK_S)


def _leave(surveyor: Surveyor, stack: str) -> None:
    """Wait until the node has left the networks of a removed stack: dockerd lists them until then, and the next
    deployment takes them for its own."""
    end = time.monotonic() + STUCK_S
    while time.monotonic() < end:
        if not any(row["Name"].startswith(stack) for row in surveyor.rows("networks", lambda row: str(row["Name"]))):
            return
        pause(LOOK_S)


def _clear(surveyor: Surveyor) -> None:
    end = time.monotonic() + SETTLED_S
    while True:
        surveyor.clear()
        if surveyor.clean() or time.monotonic() > end:
            return
        pause(LOOK_S)


@contextlib.contextmanager
def swarms(name: str) -> Iterator[Runner]:
    """Both engines as swarms, for the time of a `with` block. No registry is there, and none is asked."""
    with contextlib.ExitStack() as stack:
        scratch = Path(stack.enter_context(TemporaryDirectory(prefix="differ-")))
        kinds: tuple[Kind, Kind] = (NEWEST.judge, "shoald")

        def up(kind: Kind) -> Engine:
            lab = stack.enter_context(running(f"{name}-{kind[0]}", engine=kind, registry=False))
            lab.stop("m1")
            # Names that nobody knows are refused at once: nothing listens there.
            lab.run("m1", "sh", "-c", "echo nameserver 127.0.0.1 >/etc/resolv.conf")
            lab.start("m1", env={"DOCKER_SERVICE_PREFER_OFFLINE_IMAGE": "1"})
            return _begun(lab, scratch / kind, judge=kind == NEWEST.judge)

        with ThreadPoolExecutor(2) as pool:
            theirs, ours = pool.map(up, kinds)
        yield _duel(theirs, ours)


def present(sockets: Sequence[Path], scratch: Path) -> Runner:
    """Two swarms of a node each that run already, with the images: dockerd's, and shoald's."""
    theirs, ours = (
        NEWEST.engine(socket, scratch / str(number), judge=not number) for number, socket in enumerate(sockets)
    )
    return _duel(theirs, ours)


def _duel(dockerd: Engine, shoald: Engine) -> Runner:
    return Runner(dockerd, shoald, {engine: Poller(Surveyor(engine, "").get) for engine in (dockerd, shoald)})


def _begun(lab: Lab, scratch: Path, *, judge: bool) -> Engine:
    engine = NEWEST.engine(lab.socket("m1"), scratch, judge=judge)
    lab.docker("m1", "swarm", "init", "--advertise-addr", lab.host("m1").address)
    return engine
