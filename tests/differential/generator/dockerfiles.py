"""`python -m tests.differential.generator.dockerfiles [--seed N] [--count N] [--minutes M]`: random Dockerfiles.

Both engines build each of them with buildx, or with `--classic` by `POST /build`, as most SDKs do. What is compared:
whether the build succeeds, and the image's configuration and files; with `--words` also why it fails, and the advice
about the Dockerfile.
"""

import argparse
import json
import re
import shlex
import shutil
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from random import Random

from tests.differential.engines import arena, latest
from tests.differential.run import Engine, run_step

TAG = "gen"
CONTEXT = r"""
mkdir -p c/d/e c/d/empty c/links && cd c
echo one >one && echo two >two.txt && echo three >"with blank" && echo '$A' >'$A' && echo hid >.hidden
echo deep >d/e/deep && echo in >d/in && echo txt >d/in.txt && echo skip >d/skip.log && chmod 600 d/in && chmod 711 d/e
ln -s ../one links/up && ln -s nowhere links/dangling && ln -s ../d links/dir && ln d/in d/same
printf '#!/bin/sh\necho "$@" in "$PWD"\n' >run.sh && chmod 755 run.sh
echo odd >odd.tar
find . -exec touch -hd @1000000 {} +
tar -cf files.tar d two.txt && tar -cf - d | gzip -n >files.tgz
touch -d @1000000 files.*
"""
GRAMMAR = Path(__file__).with_suffix(".txt")
Choices = tuple[list[str], list[str]]
"""The usual ones, and the odd ones."""


def read(text: str) -> dict[str, Choices]:
    """Each section's choices, as often as they are likely. Pure."""
    sections: dict[str, Choices] = {}
    for line in text.splitlines():
        if line.startswith("=== "):
            into, odd = sections.setdefault(line[4:], ([], []))
        elif line == "~~~":
            into = odd
        elif line and sections:
            times, more, choice = line.partition("* ")
            into += [choice] * int(times) if more and times.isdecimal() else [line]
    return sections


@dataclass(frozen=True)
class Drawer:
    """Draws a Dockerfile, and the flags of its build."""

    random: Random
    choices: Mapping[str, Choices]
    classic: bool = False
    """Nothing that only BuildKit knows."""

    def dockerfile(self) -> list[str]:
        lines = ["ARG A=one"] if self.random.random() < 0.2 else []
        stages = 0
        for number in range(self.random.randint(3, 9)):
            if number == 0 or (stages < 3 and self.random.random() < 0.08):
                stages += 1
                lines.append(f"{self.filled('{from}')}{stages}")
                if self.random.random() < 0.3:
                    lines.append("ARG A=arg B")
            else:
                lines += self._fit("{instruction}").split(r"\n")
        return lines

    def flags(self) -> list[str]:
        return [self._fit("{flag}") for _ in range(3) if self.random.random() < 0.15]

    def _fit(self, text: str) -> str:
        while _NEW.search(found := self.filled(text)) and self.classic:
            pass
        return found

    def filled(self, text: str) -> str:
        return _PLACE.sub(self._drawn, text)

    def _drawn(self, place: re.Match[str]) -> str:
        name, how = place.groups()
        if how == "?":
            return f"{self.filled(f'{{{name}}}')} " if self.random.random() < 0.1 else ""
        times = self.random.choice((1, 1, 2, 3)) if how == "+" else 1
        usual, odd = self.choices[name]
        chosen = (odd if odd and self.random.random() < _ODDNESS else usual for _ in range(times))
        return " ".join(self.filled(self.random.choice(choices)) for choices in chosen)


_ODDNESS = 0.01
_NEW = re.compile(r"--(mount|link|network|chmod|exclude|unpack|keep|security|build-context|secret)|<<")
_PLACE = re.compile(r"(?<!\$)\{([a-z]+)([?+]?)\}")


@dataclass(frozen=True)
class BuildResult:
    """What came of a build."""

    image: object
    """Its configuration and files; None if the build failed."""
    reason: str
    advice: list[str]


def build(engine: Engine, tag: str, lines: Sequence[str], flags: Sequence[str], *, classic: bool) -> BuildResult:
    directory = engine.scratch / tag
    directory.mkdir(parents=True)
    places = {str(directory): "<dir>", str(engine.socket): "<socket>"}
    environment = engine.environment(tag, directory)
    command = 'build -t "$N" {} >out && pictured' if classic else "kitted {}"
    try:
        run_step(CONTEXT, directory, environment, places)
        (directory / "c/Dockerfile").write_text("\n".join(lines) + "\n")
        done = run_step(command.format(shlex.join(flags)), directory, environment, places)
        error_output = done.err if classic else (directory / "kit.err").read_text()
        run_step(f"docker rmi -f {tag}", directory, environment, places)
    finally:
        shutil.rmtree(directory, ignore_errors=True)
    reason = error_output if classic and not done.out else "\n".join(re.findall(r"^ERROR: (.*)", error_output, re.M))
    advice = re.findall(r"^(?:\x1b\[0m)? - (\w+: .*)", error_output, re.M)
    return BuildResult(json.loads(done.out) if done.out else None, reason, sorted(advice))


def unequal(dockerd: BuildResult, shoald: BuildResult, *, words: bool) -> Iterator[tuple[str, object, object]]:
    """Places with both values. `words`: errors and advice, too."""
    if bool(dockerd.reason) != bool(shoald.reason):
        yield "result", dockerd.reason or "built", shoald.reason or "built"
    elif dockerd.image is not None:  # dockerd can't save an image without layers
        yield from _unequal("", dockerd.image, shoald.image)
    elif words and dockerd.reason != shoald.reason:
        yield "reason", dockerd.reason, shoald.reason
    if words and dockerd.advice != shoald.advice:
        for line in sorted({*dockerd.advice, *shoald.advice}):
            if dockerd.advice.count(line) != shoald.advice.count(line):
                yield "advice", line if line in dockerd.advice else "", line if line in shoald.advice else ""


def _unequal(place: str, left: object, right: object) -> Iterator[tuple[str, object, object]]:
    if isinstance(left, dict) and isinstance(right, dict):
        for key in sorted({*left, *right}):
            yield from _unequal(f"{place}.{key}", left.get(key), right.get(key))
    elif left != right:
        yield place, left, right


def main(argv: list[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.differential.generator.dockerfiles")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--minutes", type=float, default=10)
    parser.add_argument("--count", type=int, default=10**9)
    parser.add_argument("--classic", action="store_true", help="build by POST /build")
    parser.add_argument("--words", action="store_true", help="compare errors and advice, too")
    chosen = parser.parse_args(argv)
    choices = read(GRAMMAR.read_text())
    began, seeds, differed = time.monotonic(), count(chosen.seed), []
    with arena("dockerfiles", latest()) as engines, ThreadPoolExecutor(4) as builders:

        def play(tag: str) -> None:
            for seed in seeds:
                if seed >= chosen.seed + chosen.count or time.monotonic() - began > chosen.minutes * 60:
                    return
                drawer = Drawer(Random(seed), choices, chosen.classic)
                lines, flags = drawer.dockerfile(), drawer.flags()
                tries = [
                    builders.submit(build, engine, tag, lines, flags, classic=chosen.classic) for engine in engines
                ]
                theirs, ours = (attempt.result() for attempt in tries)
                if found := list(unequal(theirs, ours, words=chosen.words)):
                    differed.append(seed)
                    report_lines = [
                        f"  {place}\n    dockerd: {left}\n    shoald:  {right}" for place, left, right in found
                    ]
                    print(f"\n=== seed {seed} {shlex.join(flags)}", *lines, *report_lines, sep="\n", flush=True)

        with ThreadPoolExecutor(2) as players:
            list(players.map(play, (f"{TAG}a", f"{TAG}b")))
        print(f"{next(seeds) - chosen.seed - 2} built, {len(differed)} differ")
    return bool(differed)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
