"""CI's clock, with real processes."""

import time
from dataclasses import replace

from tests.runner import execute
from tests.runner.costs import Cost
from tests.runner.run import HANG_S, is_inconclusive
from tests.runner.schedule import Job, Phase


def run(directory, deadlines, *commands):
    jobs = [Job(command[0], "seeds", Phase.ALONE, Cost(1, 1), command) for command in commands]
    return [result.job.name for result in execute.run(jobs, directory, (), deadlines)]


def test_no_job_starts_after_the_last_start(tmp_path):
    assert run(tmp_path, execute.Deadlines(), ("true",)) == ["true"]
    assert run(tmp_path, execute.Deadlines(last_start_s=time.monotonic()), ("true",)) == []


def test_a_job_that_runs_at_the_limit_is_interrupted_and_does_not_pass(tmp_path):
    job = Job("sleep", "seeds", Phase.ALONE, Cost(1, 1), ("env", "--default-signal=INT", "sleep", "1d"))
    (result,) = execute.run([job], tmp_path, (), execute.Deadlines(interruption_s=time.monotonic() + 1))
    assert (result.was_interrupted, result.passed) == (True, False)
    assert is_inconclusive(result, slowdown=1)
    assert not is_inconclusive(replace(result, outcomes={"an earlier test": "failed"}), slowdown=1)
    assert not is_inconclusive(replace(result, cost=Cost(0, 2 * HANG_S)), slowdown=1)
