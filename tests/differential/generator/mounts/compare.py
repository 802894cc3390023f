"""Runs cases on the engines, one after the other, and reports the differences that are not accepted."""

import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from tests import releases
from tests.differential.generator.mounts.accepted import is_accepted
from tests.differential.generator.mounts.cases import Case
from tests.differential.generator.mounts.judge import Observation, find_differences, find_faults
from tests.differential.generator.mounts.observe import observe


class References(NamedTuple):
    """Observations by the names of the cases."""

    dockerd: dict[str, Observation]
    release: dict[str, Observation]


def observe_release(lab: str, release: releases.Release, cases: Sequence[Case]) -> dict[str, Observation]:
    with tempfile.TemporaryDirectory(prefix="shoal-release-") as tree:
        return observe(lab, "shoald", cases, releases.unpack(release, Path(tree)))


def observe_references(lab: str, cases: Sequence[Case]) -> References:
    release = observe_release(lab, releases.V0_5_0, cases)
    return References(observe(lab, "dockerd-28", cases), release)


def report(cases: Sequence[Case], ours: Mapping[str, Observation], references: References) -> dict[str, str]:
    """Returns a text for each case that differs, by its name."""
    texts = {}
    for case in cases:
        differences = find_differences(ours[case.name], references.dockerd[case.name], references.release[case.name])
        findings = [
            *find_faults(case, ours[case.name]),
            *(found for found in differences if not is_accepted(case, found)),
        ]
        if lines := [f"    {found}" for found in findings]:
            texts[case.name] = "\n".join([str(case), *lines])
    return texts
