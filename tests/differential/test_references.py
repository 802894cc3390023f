"""Requests mean the same on shoald and on dockerd 28, however they spell their references.

`python -m tests.differential.generator.references` goes on with new seeds.
"""

import json
from dataclasses import astuple
from functools import partial
from pathlib import Path

import pytest

from tests.differential.compare import Outcome
from tests.differential.conftest import REWRITE, RUN
from tests.differential.engines import NEWEST, latest
from tests.differential.generator.references.draw import generate
from tests.differential.generator.references.runner import Player, by_name, differences, play_both, swarm
from tests.differential.generator.runner import every_time

RECORDING = Path(__file__).parent / "recorded" / "references.json"
SAMPLE = range(1, 13)


def record():
    with swarm(f"{RUN}-ref-d", "dockerd-28") as socket:
        dockerd = Player(socket)
        played = {
            seed: {
                "requests": list(map(str, generate(seed))),
                "outcomes": [astuple(outcome) for outcome in dockerd.play(by_name(generate(seed)))],
            }
            for seed in SAMPLE
        }
    RECORDING.write_text("{\n" + ",\n".join(f'"{seed}": {json.dumps(played[seed])}' for seed in SAMPLE) + "\n}\n")


def test_a_sample_matches_the_recording():
    """shoald gets the drawn spellings, and must do what dockerd has done with the names."""
    if REWRITE:
        record()
    recorded = json.loads(RECORDING.read_text())
    with swarm(f"{RUN}-ref-s", "shoald") as socket:
        shoald = Player(socket)
        for seed in SAMPLE:
            sequence, theirs = generate(seed), recorded[str(seed)]
            assert list(map(str, sequence)) == theirs["requests"], "record again with SHOAL_REWRITE=1"
            found = differences(sequence, shoald.play(sequence), [Outcome(*step) for step in theirs["outcomes"]])
            assert not found, "\n".join(map(str, (f"seed {seed}", *sequence, *found)))


def test_more_seeds_match_dockerd():
    if latest() is not NEWEST:
        pytest.skip("there is no dockerd 28 to compare with: script/bootstrap --test --newest")
    with swarm(f"{RUN}-ref-d", "dockerd-28") as theirs, swarm(f"{RUN}-ref-s", "shoald") as ours:
        dockerd, shoald = Player(theirs), Player(ours)
        for seed in range(100, 124):
            found = every_time(partial(play_both, generate(seed), dockerd, shoald))
            assert not found, "\n".join(map(str, (f"seed {seed}", *generate(seed), *found)))
