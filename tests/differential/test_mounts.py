"""Containers with generated mounts start, see and write as on dockerd 28 and on release 0.5.0."""

import json
from pathlib import Path

import pytest

from tests import releases
from tests.differential.conftest import REWRITE, RUN
from tests.differential.engines import NEWEST, latest
from tests.differential.generator.mounts.cases import EXAMPLES, draw
from tests.differential.generator.mounts.compare import References, observe_references, observe_release, report
from tests.differential.generator.mounts.observe import observe

LAB = f"{RUN}-mnt"
SAMPLE = (*EXAMPLES, *map(draw, range(10, 18)))
RECORDING = Path(__file__).parent / "recorded/mounts.json"


def read_recording() -> References:
    recording = json.loads(RECORDING.read_text())
    assert recording["cases"] == [str(case) for case in SAMPLE], "the sample has changed: run with SHOAL_REWRITE=1"
    return References(recording["dockerd"], recording["release"])


def test_a_sample_matches_the_recording():
    """It needs neither dockerd nor the release."""
    if REWRITE:
        recording = {"cases": [str(case) for case in SAMPLE], **observe_references(LAB, SAMPLE)._asdict()}
        RECORDING.write_text(json.dumps(recording, indent=1, sort_keys=True) + "\n")
    differences = report(SAMPLE, observe(LAB, "shoald", SAMPLE), read_recording())
    assert not differences, "\n\n".join(differences.values())


@pytest.mark.timeout(1800)
def test_generated_mounts_match_dockerd_and_the_release():
    if latest() is not NEWEST:
        pytest.skip("there is no dockerd 28 to compare with: script/bootstrap --test --newest")
    cases = [*EXAMPLES, *map(draw, range(150))]
    references = observe_references(LAB, cases)
    differences = report(cases, observe(LAB, "shoald", cases), references)
    assert not differences, "\n\n".join(differences.values())


def test_the_comparison_finds_the_faults_of_release_0_6_0():
    differences = report(EXAMPLES, observe_release(LAB, releases.V0_6_0, EXAMPLES), read_recording())
    assert differences.keys() >= {"log-file", "snap", "in-roots-directory"}
    assert "in-a-users-directory" not in differences
