"""Runs this commit and the last release in turns, and compares them.

Both have default settings, and the same docker CLI and images. They go first alternately.
Aim: each median is at most 1.05 of the release's, and that of the HTTP proxy at most 1.03. The rows of `cpu` have
lower aims.
"""

import contextlib
import os
import statistics
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path

import pytest

from benchmarks.engine import Client
from benchmarks.growth import Swarm
from benchmarks.previous import broken, cluster, cpu, deployment, engine, services
from benchmarks.results import keep, summary
from lab import swarm
from lab.lab import running
from lab.paths import LabError
from tests.releases import RELEASES, unpack

AIM = 1.05
AIMS = {cluster.HTTPS_ROW: 1.03, cluster.FORWARD_AUTH_ROW: 1.03}
AIMS |= {cpu.CLIENT_ROW: 0.6, cpu.DAEMON_ROW: 0.3, cpu.PRUNE_ROW: 0.5}
WARM_UP = 2
THIS = "this commit"

Programs = Mapping[str, Sequence[str]]
"""The command of each version's daemon; empty for this commit's."""
Rows = dict[str, dict[str, list[float]]]
"""Seconds, by row and version."""


def run(*, turns: int, parts: Sequence[str]) -> None:
    """Measure, print, keep."""
    release = RELEASES[0]
    rows: Rows = {}
    with tempfile.TemporaryDirectory() as tree, tempfile.TemporaryDirectory() as files:
        try:
            programs = {THIS: (), release.version: unpack(release, Path(tree))}
        except pytest.skip.Exception as error:
            raise LabError(str(error)) from None
        try:
            for part in parts:
                rows |= PARTS[part](programs, turns, Path(files))
        finally:
            if rows:  # a part that fails must not cost the figures of those before it
                _report(rows, release.version)


def _report(rows: Rows, release: str) -> None:
    print(f"{'median ms':<52}{THIS:>12}{release:>12}{'ratio':>8}{'aim':>8}")
    for name, row in rows.items():
        ours, theirs = (1000 * statistics.median(row[version]) for version in (THIS, release))
        aim = AIMS.get(name, AIM)
        met = "met" if ours <= aim * theirs else "NOT MET"
        print(f"{name:<52}{ours:>12.1f}{theirs:>12.1f}{ours / theirs:>8.3f}{aim:>8}   {met}")
    figures = {name: {version: summary(seconds) for version, seconds in row.items()} for name, row in rows.items()}
    print(f"kept in {keep('previous', dict(figures))}")


def _engine(programs: Programs, turns: int, files: Path) -> Rows:
    engine.write_files(files)
    with _sites(programs, workers=0) as sites:
        for site in sites.values():
            engine.prepare(site, files)
        rows: Rows = {}
        for short in (engine.container, engine.execution, engine.inspections, partial(engine.small_build, files)):
            rows |= _in_turns(sites, short, 3 * turns)
        for long in (engine.logs, partial(engine.copies, files), partial(engine.large_build, files), engine.registry):
            rows |= _in_turns(sites, long, turns)
    return rows


def _services(programs: Programs, turns: int, files: Path) -> Rows:
    with _sites(programs, workers=0) as sites:
        for site in sites.values():
            services.prepare(site)
        rows = _in_turns(sites, services.label, 3 * turns)
        for measure in (services.rolling_update, services.new_tasks, partial(services.stack, files)):
            rows |= _in_turns(sites, measure, turns)
        program_of = {site: programs[version] for version, site in sites.items()}
        return rows | _in_turns(sites, lambda site, _: services.restart(site, program_of[site]), turns)


def _deployment(programs: Programs, turns: int, files: Path) -> Rows:
    with _sites(programs, workers=0) as sites:
        program_of = {site: programs[version] for version, site in sites.items()}
        return _in_turns(sites, lambda site, turn: deployment.update(files, site, program_of[site], turn), turns)


def _unchanged(programs: Programs, turns: int, files: Path) -> Rows:
    with _sites(programs, workers=0) as sites:
        deploy = {site: partial(cpu.deploy, files, site, programs[version]) for version, site in sites.items()}
        rows = _in_turns(sites, lambda site, _: {cpu.CLIENT_ROW: deploy[site](cpu.FEW)[0]}, turns)
        return rows | _in_turns(sites, lambda site, _: {cpu.DAEMON_ROW: deploy[site](cpu.MANY)[1]}, turns)


def _prune(programs: Programs, turns: int, files: Path) -> Rows:
    with _sites(programs, workers=0) as sites:
        return _in_turns(sites, cpu.prune, turns, warm_up=0)


def _broken(programs: Programs, turns: int, files: Path) -> Rows:
    """Its times are waits, which no warm-up changes."""
    with _sites(programs, workers=0) as sites:
        program_of = {site: programs[version] for version, site in sites.items()}
        return _in_turns(sites, lambda site, _: broken.errors(files, site, program_of[site]), turns, warm_up=0)


def _cluster(programs: Programs, turns: int, files: Path) -> Rows:
    with _sites(programs, workers=1) as sites:
        for site in sites.values():
            cluster.prepare(site, files)
        rows = _in_turns(sites, cluster.new_port, 3 * turns)
        for measure in (cluster.https, cluster.published_port):
            rows |= _in_turns(sites, measure, turns)
    return rows | _in_turns(programs, cluster.first_app, turns)


def _proxy(programs: Programs, turns: int, files: Path) -> Rows:
    """An ordinary route, and one with forward authentication. A difference of 3 % shows only in many turns."""
    with _sites(programs, workers=1) as sites:
        for site in sites.values():
            cluster.prepare(site, files)
        rows = _in_turns(sites, cluster.https, turns)
        for site in sites.values():
            cluster.add_forward_auth(site)
        return rows | _in_turns(sites, cluster.forward_auth, turns)


PARTS = {
    "engine": _engine,
    "services": _services,
    "deployment": _deployment,
    "cluster": _cluster,
    "proxy": _proxy,
    "broken": _broken,
    "unchanged": _unchanged,
    "prune": _prune,
}


@contextlib.contextmanager
def _sites(programs: Programs, *, workers: int) -> Iterator[dict[str, Swarm]]:
    """A swarm for each version, on data roots that only this version has used."""
    with contextlib.ExitStack() as stack:
        sites = {}
        for number, (version, program) in enumerate(programs.items()):
            lab = stack.enter_context(running(f"previous{os.getpid()}-{number}", workers=workers))
            for host in ("m1", "w1")[: 1 + workers]:
                lab.stop(host)
                lab.run(host, "rm", "-r", "/var/lib/shoal").check_returncode()
                lab.power_off(host)
                lab.start(host, program=program)
            swarm.form(lab)
            sites[version] = Swarm(lab, stack.enter_context(Client(lab)))
        yield sites


def _in_turns[T](
    subjects: Mapping[str, T], measure: Callable[[T, int], dict[str, float]], turns: int, warm_up: int = WARM_UP
) -> Rows:
    rows: Rows = {}
    for turn in range(warm_up + turns):
        for version in sorted(subjects, reverse=turn % 2 == 1):
            times = measure(subjects[version], turn)
            if turn >= warm_up:
                for name, seconds in times.items():
                    rows.setdefault(name, {}).setdefault(version, []).append(seconds)
    return rows
