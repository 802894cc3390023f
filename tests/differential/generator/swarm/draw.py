"""Draws sequences of commands on services and stacks from a seed: the same seed gives the same sequence. Pure.

Programs that fail are started a few times at most, and all delays are short: so each command comes to a rest soon.
"""

import shlex
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from random import Random

from tests.differential.generator.sequence import Command, Sequence
from tests.differential.generator.swarm.stacks import MONITOR, deploy
from tests.differential.generator.values import read

VALUES = read((Path(__file__).parent / "values.txt").read_text())
PORTS = 10
"""Each sequence has so many ports of its own."""
_QUICK = ("--detach", "--no-resolve-image")
_SHORT = (("--stop-grace-period", "100ms"), ("--restart-delay", "10ms"))
_WATCHED = ("--update-monitor", MONITOR, "--rollback-monitor", MONITOR)
_STAYS = (("sleep", "1000"), ("sleep", "1000"), ("httpd", "-f", "-p", "80"))
_ENDS = (("true",), ("sh", "-c", "echo out; echo err >&2; exit 3"), ("nosuch",), ("sh", "-c", "kill -9 1; exit 5"))


@dataclass
class Draft:
    """What the sequence has made so far, as far as commands succeeded."""

    random: Random
    port: int
    """The first port of its own."""
    services: list[str] = field(default_factory=list)
    stacks: list[str] = field(default_factory=list)
    secrets: list[str] = field(default_factory=list)
    configs: list[str] = field(default_factory=list)
    networks: list[str] = field(default_factory=list)
    odd: bool = False
    """Whether the present command may still make a mistake: of two, each engine may name another first."""

    def chance(self, part: float) -> bool:
        return self.random.random() < part

    def one(self, names: list[str], kind: str) -> str:
        """One of the names; seldom, and if there is none, a name that nothing has."""
        return self.random.choice(names) if names and not self.chance(0.03) else f"$N-{kind}-none"

    def filled(self, value: str) -> str:
        """The value with names of this sequence; empty if there is nothing of the kind."""
        for mark, names in (
            ("{s}", self.secrets),
            ("{c}", self.configs),
            ("{n}", self.networks),
            ("{w}", self.services),
        ):
            if mark in value:
                if not names:
                    return ""
                value = value.replace(mark, self.random.choice(names))
        return value.replace("{p}", str(self.port + self.random.randrange(PORTS)))

    def flags(self, section: str, most: int) -> tuple[tuple[str, ...], ...]:
        """Some flags of the section, each with a value."""
        found: list[tuple[str, ...]] = []
        for name in self.random.sample(sorted(VALUES[section]), self.random.randint(0, most)):
            values = VALUES[section][name]
            border = values.index("|") if "|" in values else len(values)
            odd = border < len(values) and self.odd and self.chance(0.15)
            self.odd = self.odd and not odd
            choices = values[border + 1 :] if odd else values[:border]
            if not choices:
                found.append((f"--{name}",))
            elif (drawn := self.random.choice(choices)) == "":
                found.append((f"--{name}=",))
            elif value := self.filled(drawn):
                found.append((f"--{name}", value))
        if ("--health-cmd", "true") in found and ("--health-interval", "100s") in found:
            found.remove(("--health-interval", "100s"))  # only Shoal checks early, so only its task would run
        return (*found, *_checked(found))


def _checked(flags: list[tuple[str, ...]]) -> tuple[tuple[str, ...], ...]:
    """What a health check lacks: with the default interval, its first result comes in the midst of later commands."""
    given = {flag[0]: flag[-1] for flag in flags}
    if "--health-cmd" not in given or "--health-interval" in given:
        return ()
    return (("--health-interval", "1s" if given["--health-cmd"] == "true" else "100s"),)


def generate(seed: int) -> Sequence:
    """The sequence of this seed: what services need, then two to eight commands on them."""
    random = Random(seed)
    draft = Draft(random, port=10000 + seed * PORTS % 19000)
    commands = [make(draft) for make in (_network, _secret, _config) if draft.chance(0.4)]
    commands.append((_stack if draft.chance(0.35) else _service)(draft))
    steps, weights = zip(*_STEPS, strict=True)
    for step in random.choices(steps, weights, k=random.randint(1, 7)):
        draft.odd = draft.chance(0.25)
        commands.append(step(draft))
    return tuple(commands)


def alone(sequence: Sequence) -> bool:
    """Whether no other sequence may run on the same swarm: it changes the node."""
    return any("--availability" in flag and "active" not in flag for command in sequence for flag in command.flags)


def _network(draft: Draft) -> Command:
    flags = (("--attachable",), ("--internal",), ("--label", "a=1"), ("--opt", "x=y"))
    name = f"$N-n{len(draft.networks)}"
    draft.networks.append(name)
    chosen = tuple(flag for flag in flags if draft.chance(0.15))
    return Command(("network", "create", "-d", "overlay"), chosen, (name,))


def _secret(draft: Draft) -> Command:
    name = f"$N-s{len(draft.secrets)}"
    draft.secrets.append(name)
    return Command(("secret", "create"), (("--label", "a=1"),) if draft.chance(0.3) else (), (name, "/etc/hostname"))


def _config(draft: Draft) -> Command:
    name = f"$N-c{len(draft.configs)}"
    draft.configs.append(name)
    flags = (("--template-driver", "golang"),) if draft.chance(0.3) else ()
    return Command(("config", "create"), flags, (name, "/etc/hostname"))


def _service(draft: Draft) -> Command:
    flags = draft.flags("create", 6)
    name = f"$N-w{len(draft.services)}"
    mode = draft.random.choices(("", "global", "replicated-job", "global-job"), (12, 2, 1, 1))[0]
    ends = draft.chance(0.2) or mode.endswith("job")
    attempts = draft.random.choice(("1", "2")) if ends else "3"
    policy: tuple[tuple[str, ...], ...] = (("--restart-max-attempts", attempts),)
    if mode.endswith("job") or draft.chance(0.15):
        policy += (("--restart-condition", draft.random.choice(("none", "on-failure"))),)
    shape: tuple[tuple[str, ...], ...] = (("--mode", mode),) if mode else ()
    if not mode.startswith("global") and draft.chance(0.6):
        shape += (("--replicas", draft.random.choice(("0", "1", "2", "2", "3"))),)
    watched = () if mode.endswith("job") else (_WATCHED,)
    if mode.endswith("job"):
        flags = tuple(flag for flag in flags if not flag[0].startswith(("--update", "--rollback")))
    draft.services.append(name)
    image = draft.random.choice(("busybox", "busybox", "busybox", "shapes:slim", "shapes:full"))
    # dockerd begins what fails in a job's second round again without end.
    program = _ENDS[0] if mode.endswith("job") else draft.random.choice(_ENDS if ends else _STAYS)
    if image == "shapes:full":
        flags = (*flags, ("--entrypoint", "env"))
    quick = ("service", "create", *_QUICK)
    return Command(quick, (*shape, *policy, *_SHORT, *watched, *flags), ("--name", name, image, *program))


def _update(draft: Draft) -> Command:
    return Command(("service", "update", *_QUICK), draft.flags("update", 4), (draft.one(draft.services, "w"),))


def _scale(draft: Draft) -> Command:
    count = draft.random.choice(("0", "1", "2", "3", "3", "x", "-1") if draft.odd else ("0", "1", "2", "3"))
    return Command(("service", "scale", "--detach"), (), (f"{draft.one(draft.services, 'w')}={count}",))


def _rollback(draft: Draft) -> Command:
    return Command(("service", "rollback", "--detach"), (), (draft.one(draft.services, "w"),))


def _remove(draft: Draft) -> Command:
    kind, names = draft.random.choice(
        (
            ("service", draft.services),
            ("secret", draft.secrets),
            ("config", draft.configs),
            ("network", draft.networks),
        )
    )
    name = draft.one(names, "x")
    if kind == "service" and name in names:
        names.remove(name)
    return Command((kind, "rm"), (), (name,))


def _stack(draft: Draft) -> Command:
    """A new stack, or another version of one."""
    if not draft.stacks:
        draft.stacks.append("$N-k")
    draft.services += [f"$N-k_{name}" for name in ("one", "two") if f"$N-k_{name}" not in draft.services]
    flags = (("--prune",),) if draft.chance(0.2) else ()
    return deploy(draft.random, draft.stacks[0], flags, draft.filled)


def _unstack(draft: Draft) -> Command:
    return Command(("stack", "rm"), (), (draft.one(draft.stacks, "k"),))


def _label(draft: Draft) -> Command:
    flag = draft.random.choice((("--label-add", "$N=x"), ("--label-add", "$N=x"), ("--label-rm", "$N")))
    return Command(("node", "update"), (flag,), ("m1",))


def _available(draft: Draft) -> Command:
    choice = draft.random.choice(("drain", "active", "pause", "active"))
    return Command(("node", "update"), (("--availability", choice),), ("m1",))


def _look(draft: Draft) -> Command:
    """Commands that only tell."""
    service, stack = draft.one(draft.services, "w"), draft.one(draft.stacks, "k")
    return draft.random.choice(
        (
            Command(("service", "inspect", "--pretty"), (), (service,)),
            Command(("service", "ls", "--filter", "name=$N"), (("--filter", "label=a=1"),), ()),
            Command(("service", "ls", "--filter", "name=$N"), (("--filter", "mode=global"),), ()),
            Command(("service", "ps", "--no-trunc"), (("--filter", "desired-state=running"),), (service,)),
            Command(("stack", "services"), (), (stack,)),
            Command(("stack", "ps", "--no-trunc"), (), (stack,)),
            Command(("secret", "inspect"), (), (draft.one(draft.secrets, "s"),)),
            Command(("config", "inspect", "--pretty"), (), (draft.one(draft.configs, "c"),)),
        )
    )


def _whole(draft: Draft) -> Command:
    """A command as it stands in the list: what scripts ask for, filters of all kinds, several objects at once."""
    verb = draft.random.choice(sorted(VALUES["whole"]))
    line = draft.random.choice(VALUES["whole"][verb])
    for mark, names in (
        ("{w}", draft.services),
        ("{k}", draft.stacks),
        ("{n}", draft.networks),
        ("{s}", draft.secrets),
        ("{c}", draft.configs),
    ):
        if mark in line:
            line = line.replace(mark, draft.one(names, mark[1]))
    return Command(tuple(verb.split()), (), tuple(shlex.split(line)))


_STEPS: tuple[tuple[Callable[[Draft], Command], int], ...] = (
    (_update, 10),
    (_service, 3),
    (_scale, 3),
    (_rollback, 3),
    (_remove, 2),
    (_stack, 3),
    (_unstack, 1),
    (_label, 2),
    (_available, 1),
    (_look, 3),
    (_whole, 14),
    (_secret, 1),
    (_config, 1),
)
