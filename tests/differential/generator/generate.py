"""Draws sequences of docker commands from a seed: the same seed and the same help give the same sequence. Pure.

A container either stays (a sleep, in the background) or ends by itself, and then the command waits for its end: so no
response hangs on how fast an engine is.
"""

import json
import shlex
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field
from random import Random

from tests.differential.generator.flags import Flag
from tests.differential.generator.requests import ANY, Request, fields
from tests.differential.generator.sequence import Command, Sequence
from tests.differential.generator.tools import PartialLoad, Recreation
from tests.differential.generator.values import VALUES, candidate_values

Help = Mapping[str, tuple[Flag, ...]]
"""The flags of each command in `ASKED`."""
ASKED = ("run", "create", "update", "exec", "network create", "network connect", "volume create")
_STAYS = ("sleep", "1000")
_STAYS_BESIDE_OTHERS = ("sh", "-c", "trap '' HUP TERM 64; exec sleep 1000")
"""Signals that the first process of a container ignores end any other one, and nobody says when."""
_ENDS = (
    ("sh", "-c", "$LOOK"),
    ("sh", "-c", "$LOOK"),
    ("true",),
    (),
    ("sh", "-c", "echo out; echo err >&2; exit 3"),
    ("nosuch",),
    ("sh", "-c", "echo x >/srv/data/file; stat -c '%n %a %u:%g' /srv/data/* /data/*"),
    ("id",),
    ("sh", "-c", "kill -9 $$"),
    ("/etc/passwd",),
)


@dataclass
class Draft:
    """What the sequence has made so far, as far as commands succeeded."""

    random: Random
    help: Help
    stays: list[str] = field(default_factory=list)
    """Containers that run until they are stopped."""
    ends: list[str] = field(default_factory=list)
    """Containers whose program ends by itself."""
    volumes: list[str] = field(default_factory=list)
    networks: list[str] = field(default_factory=list)
    images: list[str] = field(default_factory=list)
    requests: int = 0
    """So many objects were made by requests."""
    odd: bool = False
    """Whether the present command may still make a mistake: of two, each engine may name another first."""

    def mistake(self, chance: float) -> bool:
        """Whether to make the command's mistake here."""
        if not self.odd or self.random.random() >= chance:
            return False
        self.odd = False
        return True

    def container(self) -> str:
        return self._one(self.stays + self.ends, "c")

    def volume(self) -> str:
        return self._one(self.volumes, "v")

    def network(self) -> str:
        return self._one(self.networks or ["bridge"], "n")

    def image(self) -> str:
        return self._one([*self.images, "busybox"], "i")

    def new(self, kind: str, names: list[str]) -> str:
        """A name, seldom one that is taken."""
        taken = names and self.mistake(0.05)
        return self.random.choice(names) if taken else f"$N-{kind}" + ("" if not names else str(len(names)))

    def _one(self, names: list[str], kind: str) -> str:
        return f"$N-{kind}-none" if not names or self.mistake(0.05) else self.random.choice(names)

    def filled(self, value: str) -> str:
        """The value with names of this sequence."""
        names: dict[str, Callable[[], str]] = {
            "{c}": self.container,
            "{s}": lambda: self._one(self.stays, "c"),
            "{v}": self.volume,
            "{n}": self.network,
            "{i}": self.image,
        }
        for mark, name in names.items():
            while mark in value:
                value = value.replace(mark, name(), 1)
        return value

    def flags(self, command: str, most: int) -> tuple[tuple[str, ...], ...]:
        """Some flags of the command, each with a value."""
        known = [(flag, *candidate_values(command, flag)) for flag in self.help[command]]
        known = [entry for entry in known if entry[1] or entry[2]]
        chosen = self.random.sample(known, min(self.random.randint(0, most), len(known)))
        found = []
        for flag, usual, unusual in chosen:
            if unusual and self.mistake(0.7 if usual else 1):
                found.append(self._flag(flag, unusual))
            elif usual:
                found.append(self._flag(flag, usual))
        return tuple(found)

    def _flag(self, flag: Flag, choices: tuple[str, ...]) -> tuple[str, ...]:
        if not flag.kind:
            return (f"--{flag.name}",)
        value = self.random.choice(choices)
        return (f"--{flag.name}", self.filled(value)) if value else (f"--{flag.name}=",)


def generate(seed: int, help: Help, kinds: Collection[str] = ()) -> Sequence:
    """The sequence of this seed, of three to twelve commands. `kinds`: only these of `KINDS`, twelve commands."""
    random = Random(seed)
    draft = Draft(random, help)
    chosen = tuple((verb, weight or 30) for verb, weight in (_VERBS[KINDS.index(kind)] for kind in kinds))
    return tuple(_next(draft, chosen) for _ in range(12 if kinds else random.randint(3, 12)))


def _next(draft: Draft, chosen: tuple[Weighed, ...]) -> Command:
    draft.odd = draft.random.random() < 0.4
    # Most commands are about a container: without one, another command is drawn.
    verbs = chosen or (_VERBS if draft.stays or draft.ends else _FIRST)
    return draft.random.choices([verb for verb, _ in verbs], [weight for _, weight in verbs])[0](draft)


def _new_container(draft: Draft, verb: str) -> Command:
    flags = draft.flags(verb, 5)
    name = draft.new("c", draft.stays + draft.ends)
    image = draft.random.choice((draft.image(), "busybox", "shapes:full", "shapes:slim"))
    names = {flag[0].removesuffix("=") for flag in flags}
    stays = draft.random.random() < 0.6 and image in ("busybox", "shapes:slim") and "--entrypoint" not in names
    if not stays:
        # A container that ends and is started again and again is another one at each look.
        flags = tuple(flag for flag in flags if flag[0] != "--restart")
    staying = _STAYS_BESIDE_OTHERS if names & {"--init", "--pid"} else _STAYS
    program = staying if stays else draft.random.choice(_ENDS)
    if name not in draft.stays + draft.ends and (verb == "create" or "--rm" not in names):
        (draft.stays if stays else draft.ends).append(name)
    rest = ("--pull=never", "--name", name, image, *program)
    return Command((verb, "-d") if stays and verb == "run" else (verb,), flags, rest)


def _run(draft: Draft) -> Command:
    return _new_container(draft, "run")


def _create(draft: Draft) -> Command:
    return _new_container(draft, "create")


def _start(draft: Draft) -> Command:
    name = draft.container()
    return Command(("start", "-a") if name in draft.ends else ("start",), (), (name,))


def _stop(draft: Draft) -> Command:
    verb = draft.random.choice(("stop", "restart", "stop"))
    # Restarted containers that end by themselves do so when they like.
    name = draft._one(draft.stays, "c") if verb == "restart" else draft.container()
    signal = ((), ("--signal", draft.random.choice(("KILL", "9", "NOPE", "USR1"))))[draft.random.random() < 0.2]
    return Command((verb, "-t", draft.random.choice(("0", "0", "1"))), (signal,) if signal else (), (name,))


def _kill(draft: Draft) -> Command:
    signal = draft.random.choice(("KILL", "9", "HUP", "0", "NOPE", "SIGWINCH", "64", "65", "term", ""))
    return Command(("kill",), (("-s", signal),) if signal != "KILL" else (), (draft.container(),))


def _simple(draft: Draft) -> Command:
    """Commands with a container's name and little else."""
    verb = draft.random.choice(
        (
            ("pause",),
            ("unpause",),
            ("port",),
            ("diff",),
            ("logs",),
            ("logs", "--tail", "1"),
            ("top",),
            ("wait",),
            ("port",),
        )
    )
    if verb == ("wait",):
        return Command(verb, (), (draft._one(draft.ends, "c"),))
    extra = draft.random.choice(((), ("80",), ("80/udp",), ("x",))) if verb == ("port",) else ()
    return Command(verb, (), (draft.container(), *extra))


def _rm(draft: Draft) -> Command:
    flags = tuple((flag,) for flag in ("-f", "-v") if draft.random.random() < 0.6)
    return Command(("rm",), flags, (draft.container(),))


def _rename(draft: Draft) -> Command:
    old, new = draft.container(), draft.random.choice(("$N-renamed", "bad name", "x", "$N-c", "$N-é", "$N-_."))
    for names in (draft.stays, draft.ends):
        if old in names and new.startswith("$N") and "é" not in new:
            names.append(new)
    return Command(("rename",), (), (old, new))


def _update(draft: Draft) -> Command:
    return Command(("update",), draft.flags("update", 3), (draft._one(draft.stays, "c"),))


def _exec(draft: Draft) -> Command:
    program = draft.random.choice(
        (*_ENDS[:3], ("id",), ("nosuch",), ("sh", "-c", "echo x >/data/new; stat -c '%n %a %u:%g' /data/*"), ("env",))
    )
    return Command(("exec",), draft.flags("exec", 3), (draft.container(), *program))


def _commit(draft: Draft) -> Command:
    changes = (
        "CMD echo x",
        "ENV A=b",
        "USER 5",
        "LABEL l=1",
        "EXPOSE 90",
        "VOLUME /v",
        "WORKDIR /w",
        "NOPE",
        "RUN x",
        'ENTRYPOINT ["echo"]',
    )
    flags = tuple(("-c", draft.random.choice(changes)) for _ in range(draft.random.randint(0, 2)))
    name = f"$N:t{len(draft.images)}"
    command = Command(("commit",), flags, (draft.container(), name))
    draft.images.append(name)
    return command


def _copy(draft: Draft) -> Command:
    inside = draft.random.choice(
        ("/etc/passwd", "/srv/data", "/data", "/nosuch", "/srv/data/.", "/data/new/", "/srv/link", "/tmp", "/")
    )
    place = f"{draft.container()}:{inside}"
    outside = draft.random.choice(("$DIR/out", "$DIR", "$DIR/out/", "$DIR/no/such"))
    if draft.random.random() < 0.5 and inside != "/":
        return Command(("cp", "-q"), (), (place, outside))
    # Over the list of users: what the container is then is no question for anybody.
    place = place.replace("/etc/passwd", "/etc/motd")
    return Command(("cp", "-q"), (("-a",),) if draft.random.random() < 0.3 else (), ("/etc/hostname", place))


def _network(draft: Draft) -> Command:
    flags = draft.flags("network create", 3)
    if draft.random.random() < 0.6 and not any(flag[0] == "--subnet" for flag in flags):
        flags = (("--subnet", f"10.77.{len(draft.networks) + 1}.0/24"), *flags)
    name = draft.new("n", draft.networks)
    draft.networks.append(name)
    return Command(("network", "create"), flags, (name,))


def _connect(draft: Draft) -> Command:
    # These three refuse most settings.
    network = draft.random.choice(("bridge", "none", "host")) if draft.mistake(0.5) else draft.network()
    if draft.random.random() < 0.3:
        flags = (("-f",),) if draft.random.random() < 0.3 else ()
        return Command(("network", "disconnect"), flags, (network, draft.container()))
    return Command(("network", "connect"), draft.flags("network connect", 2), (network, draft.container()))


def _volume(draft: Draft) -> Command:
    name = draft.new("v", draft.volumes)
    draft.volumes.append(name)
    return Command(("volume", "create"), draft.flags("volume create", 3), (name,))


def _remove(draft: Draft) -> Command:
    match draft.random.randrange(4):
        case 0:
            return Command(("network", "rm"), (), (draft.network(),))
        case 1:
            return Command(("volume", "rm"), (("-f",),) if draft.random.random() < 0.3 else (), (draft.volume(),))
        case 2:
            return Command(
                ("rmi",), (("-f",),) if draft.random.random() < 0.3 else (), (draft._one(draft.images, "i"),)
            )
        case _:
            verb = draft.random.choice(("container", "network", "volume", "image"))
            flags = (("-a",),) if verb == "volume" and draft.random.random() < 0.5 else ()
            return Command((verb, "prune", "-f"), flags)


def _image(draft: Draft) -> Command:
    if draft.random.random() < 0.4:
        name = draft.random.choice(
            (f"$N:t{len(draft.images)}", "$N:bad tag", "$N/UP", "$N", f"$N/x:t{len(draft.images)}")
        )
        if " " not in name and "UP" not in name:
            draft.images.append(name)
        return Command(("tag",), (), (draft.image(), name))
    return Command(("history", "-q"), (), (draft.image(),))


_LISTS = (
    (("ps",), "{{.Names}} {{.Image}} {{.State}} {{.Ports}} {{.Networks}} {{.Mounts}} {{.Command}}"),
    (("ps", "-a"), "{{.Names}} {{.Image}} {{.State}} {{.Ports}} {{.Networks}} {{.Mounts}} {{.Labels}}"),
    (("network", "ls"), "{{.Name}} {{.Driver}} {{.Scope}} {{.IPv6}} {{.Internal}} {{.Labels}}"),
    (("volume", "ls"), "{{.Driver}} {{.Labels}} {{.Scope}}"),
    (("images",), "{{.Repository}} {{.Tag}}"),
)


def _list(draft: Draft) -> Command:
    verb, form = draft.random.choice(_LISTS)
    choices = VALUES["filters"][" ".join(verb[:2] if verb[0] != "ps" else ("ps",))]
    filters = [draft.random.choice(choices) for _ in range(draft.random.randint(1, 2))]
    # dockerd looks for the container of `before` or `since` only among those that other filters leave.
    alone = [expression for expression in filters if expression.startswith(("before=", "since="))][:1]
    flags = tuple(("-f", draft.filled(expression)) for expression in alone or filters)
    return Command((*verb, "--format", form), flags)


def _whole(draft: Draft) -> Command:
    """A command as it stands in the list: what scripts ask for, filters of all kinds, several objects at once."""
    verb = draft.random.choice(sorted(VALUES["whole"]))
    words = shlex.split(draft.filled(draft.random.choice(VALUES["whole"][verb])))
    if verb == "events":
        words = ["--since", "$SINCE", "--until", "$NOW", "--format", "{{.Type}} {{.Action}} {{.Actor.ID}}", *words]
    if verb == "import" and "$N:imported" in words:
        draft.images.append("$N:imported")
    return Command(tuple(verb.split()), (), tuple(words))


def _request(draft: Draft) -> Command:
    """An object made by a program that speaks to the API itself."""
    kind = draft.random.choice(("container",) * 8 + ("network",) * 2 + ("volume",))
    chosen = fields(kind, draft.random, odd=draft.mistake(1))
    names = {"container": draft.stays + draft.ends, "network": draft.networks, "volume": draft.volumes}[kind]
    draft.requests += 1
    name, path = f"$N-{kind[0]}{draft.requests}", f"/{kind}s/create"
    if kind == "container":
        path += f"?name={name}"
        chosen = {"Image": '"busybox"'} | chosen
        if isinstance(ports := json.loads(chosen.get("HostConfig.PortBindings", "null")), dict):
            # Here a port is published also if nothing else names it. dockerd forgets it then.
            chosen["ExposedPorts"] = json.dumps({port: {} for port in ports})
        if "Entrypoint" in chosen or draft.random.random() < 0.2:  # never started
            chosen["Cmd"] = draft.random.choice(("null", "[]", '["true"]', '"true"', '["sh","-c","exit 3"]', '[""]'))
        elif draft.random.random() < 0.5:
            chosen["Cmd"] = json.dumps(_STAYS)
            draft.stays.append(name)
        else:
            chosen["Cmd"] = json.dumps(draft.random.choice(_ENDS[:3]))
            chosen.pop("HostConfig.RestartPolicy", None)
            draft.ends.append(name)
    else:
        chosen = {"Name": json.dumps(name)} | chosen
    filled = {field: draft.filled(value).replace("{d}", str(draft.requests)) for field, value in chosen.items()}
    if kind != "container":
        names.append(name)
    return Request(("POST", path), tuple(filled.items()))


def _ask(draft: Draft) -> Command:
    """A request as it stands in the list."""
    method, path, *body = map(draft.filled, draft.random.choice(ANY))
    return Request((method, path), (), tuple(body))


def _recreate(draft: Draft) -> Command:
    old = draft.container()
    draft.requests += 1
    name, variant = f"$N-copy{draft.requests}", draft.random.choice(("networks", "networks", "plain"))
    for names in (draft.stays, draft.ends):
        if old in names:
            names.append(name)
    return Recreation(("POST", f"/containers/create?name={name}"), (), (f"/containers/{old}/json", variant))


def _load(draft: Draft) -> Command:
    image, variant = draft.image(), draft.random.choice(("absent", "unnamed", "empty"))
    draft.images.append(f"$N:{variant}")
    return PartialLoad(("POST", "/images/load?quiet=1"), (), (f"/images/{image}/get", variant))


Weighed = tuple[Callable[[Draft], Command], int]
"""What draws a kind of commands, and how often this kind is drawn; 0: only if it is asked for."""
_VERBS: tuple[Weighed, ...] = (
    (_run, 30),
    (_create, 10),
    (_start, 7),
    (_stop, 6),
    (_kill, 4),
    (_simple, 6),
    (_rm, 4),
    (_rename, 2),
    (_update, 5),
    (_exec, 7),
    (_commit, 3),
    (_copy, 4),
    (_network, 9),
    (_connect, 8),
    (_volume, 8),
    (_remove, 5),
    (_image, 2),
    (_list, 6),
    (_whole, 25),
    (_recreate, 4),
    (_load, 2),
    (_request, 0),
    (_ask, 0),
)
KINDS = tuple(verb.__name__.removeprefix("_") for verb, _ in _VERBS)
_FIRST = tuple((verb, weight) for verb, weight in _VERBS if verb in (_run, _create, _network, _volume, _list))
