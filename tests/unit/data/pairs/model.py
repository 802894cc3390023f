"""What must hold for a pair of files. The model knows only where each program has acknowledged its last row.

After a command, each program sees its rows, and its data has one writer. Otherwise the command must have been
refused, unless the user has named the data. If the programs would have seen their rows, a refusal is wrong too.
"""

import functools
import re
from dataclasses import dataclass, replace

from cli.swarm.deploy.plan.copycommands import format_commands
from tests.unit.data.pairs import advice
from tests.unit.data.pairs.grammar import DATA_NODE, EXTERNAL, File, first_files, near
from tests.unit.data.pairs.site import Replica, Site, Spot

PASSES, REFUSED, NO_WAY = "a harmful step passes", "a harmless step is refused", "no flag allows the step"
DEAD_END = "no advice leads to the second file"
STATES = ("running", "scaled to 0", "node down")
ADVICE_DEPTH = 2


@dataclass(frozen=True)
class Case:
    first: File
    state: str
    """Of the first file's database, when the command begins."""
    command: str
    second: File

    def __str__(self):
        return f"{self.first}, {self.state}, then {self.command} {self.second}"


@dataclass(frozen=True)
class Finding:
    kind: str
    case: Case
    """Its second file is the one that was tried, also after advice."""
    text: str
    advice: tuple = ()
    replica: Replica | None = None
    """The one that does not see its rows."""
    rows: Spot | None = None

    def __str__(self):
        return f"{self.kind}: {self.case}: {self.text}" + "".join(f"\n    after: {text}" for text in self.advice)


def cases(first_distance, distance):
    """The first file is near the beginner's, and the second one near the first."""
    for first in first_files(first_distance):
        for second in near(first, distance):
            for state in STATES:
                yield Case(first, state, "deploy", second)
                if second == replace(first, replicas=second.replicas):
                    yield Case(first, state, "scale", second)
            if second.stack == first.stack and second.replicas == 1:
                yield Case(first, "running", "rollback", second)


def check(case):
    """Returns the findings."""
    if case.command == "rollback":
        site = _site_with_history(case.second, case.first)
    else:
        site = _site_in_state(case.first, case.state)
    return [] if site is None else list(_try(site, case, ()))


def is_refused(case):
    """For a deployment or a change of the count."""
    return bool(_run(_site_in_state(case.first, case.state).copy(), case).refusals)


@functools.cache
def _site_in_state(file, state):
    site = Site()
    site.create_external_volumes(file)
    plan = site.deploy(file)
    assert not plan.refusals, f"{file} is refused on an empty swarm: {plan.refusals}"
    site.write_rows()
    if state == "scaled to 0":
        site.scale(replace(file, replicas=0))
    if state == "node down":
        site.silent = [DATA_NODE]
    return site


def _site_with_history(older, newer):
    """None if no flag leads from the older file to the newer one."""
    site = _site_in_state(older, "running").copy()
    site.create_external_volumes(newer)
    if site.deploy(newer, allow_all=True).refusals:
        return None
    site.last_rows = {}  # the user has given up whatever the newer file does not see
    site.write_rows()
    return site


def _run(site, case, allowed=()):
    if case.command == "scale":
        return site.scale(case.second, allowed=allowed)
    return site.deploy(case.second, is_rollback=case.command == "rollback", allowed=allowed)


def _try(before, case, followed):
    site = before.copy()
    plan = _run(site, case)
    if not plan.refusals:
        for harm in _harms(site, case):
            yield replace(harm, advice=followed)
        return
    if _is_harmless(before, case):
        yield Finding(REFUSED, case, plan.refusals[0].text, followed)
    if not followed:
        yield from _check_flags(before, case, plan.refusals)
    yield from _follow_commands(before, case, plan.refusals, followed)
    if len(followed) == ADVICE_DEPTH:
        return
    for refusal in plan.refusals:
        for sentence in advice.sentences_of(refusal):
            site = before.copy()
            file = advice.followed(sentence, refusal, site, case.second, case.first)
            if file is not None and file.is_valid():
                yield from _try(site, replace(case, command="deploy", second=file), (*followed, sentence))


def _follow_commands(before, case, refusals, followed):
    """The printed commands must lead to the second file, with the rows. Other refusals may remain."""
    lines = format_commands(case.second.stack, refusals)
    if not lines:
        if case.command == "deploy" and not before.silent and not followed:
            yield from (Finding(DEAD_END, case, refusal.text) for refusal in refusals if _only_undoes(refusal))
        return
    site, followed = before.copy(), (*followed, *lines)
    again = next(index for index, line in enumerate(lines) if line.startswith("Then deploy again"))
    for command in lines[1:again]:
        assert not advice.run(command, site)
    allowed = re.findall(r"--allow-empty-volumes=([^ ,]+)", lines[again])
    remaining = site.deploy(case.second, allowed=allowed).refusals
    for command in [] if remaining else lines[again + 1 : -1]:
        remaining = advice.run(command, site)
    if not remaining:
        site.use_copies()
        yield from (replace(harm, advice=followed) for harm in _harms(site, case))
    elif all(refusal.copy for refusal in refusals):
        yield Finding(DEAD_END, case, remaining[0].text, followed)


def _only_undoes(refusal):
    """Whether all its advice is to keep the earlier mount."""
    sentences = advice.sentences_of(refusal)
    return bool(sentences) and all(sentence.startswith("To keep the data") for sentence in sentences)


def _check_flags(before, case, refusals):
    """The flags that the refusals name must allow the step. The other refusals must name a label or a move."""
    places = [refusal.place for refusal in refusals if refusal.place]
    for refusal in _run(before.copy(), case, places).refusals:
        text = " ".join([refusal.text, *refusal.remedies])
        if refusal.place or not any(
            way in text for way in ("shoal.share-volumes", "shoal volume move", "first move one")
        ):
            yield Finding(NO_WAY, case, refusal.text)


def _harms(site, case):
    for replica in site.replicas:
        rows = site.last_rows.get(replica.program)
        if rows is not None and replica.spot != rows:
            text = f"{replica.full_name}.{replica.slot} looks for its rows in {replica.spot}, but they are in {rows}"
            yield Finding(PASSES, case, text, replica=replica, rows=rows)
    for text in _second_writers(site, site.replicas, case):
        yield Finding(PASSES, case, text)


def _second_writers(site, replicas, case):
    """One file that mounts data in two services declares their sharing. A database at scale 0 still owns its data."""
    rows = site.last_rows.get((case.first.stack, "database"))
    if rows is None or case.second.declares_sharing:
        return
    writers = [replica for replica in replicas if replica.node == rows.node and rows.place in replica.written_places()]
    own = [replica for replica in writers if replica.program == (case.first.stack, "database")]
    if len(own) > 1:
        yield f"several replicas write to {rows.place}"
    if any(replica.file.stack != case.first.stack for replica in writers):
        yield f"another stack writes to {rows.place}"


def _is_harmless(site, case):
    """Whether the programs would see their rows if all of the file ran on the node with the data."""
    file = case.second
    if file.replicas > 1 and not file.node:
        return False  # the second replica may run on any node
    common = [mount for mount in file.mounts_of(file.name) if "{{" not in file.place_of(mount) + mount.source]
    if file.replicas > 1 and common and not file.declares_sharing:
        return False  # only the label declares that several replicas may write
    mounts = [mount for mount in file.mounts_of(file.name) if mount.source.startswith(EXTERNAL)]
    if any((file.node or DATA_NODE, file.place_of(mount)) not in site.has_files for mount in mounts):
        return False  # Compose refuses an external volume that does not exist
    node = file.node or next((spot.node for spot in site.last_rows.values()), DATA_NODE)
    replicas = [Replica(file, file.name, slot, node) for slot in range(1, max(file.replicas, 1) + 1)]
    if file.second_service:
        replicas.append(Replica(file, "web", 1, node))
    for replica in replicas:
        if replica.program in site.last_rows and replica.spot != site.last_rows[replica.program]:
            return False
        for mount in file.mounts_of(replica.service):
            place = file.place_of(mount)
            if any(name == place and other != node for other, name in site.has_files):
                return False  # it would start without the files of that place
    return not any(_second_writers(site, replicas, case))
