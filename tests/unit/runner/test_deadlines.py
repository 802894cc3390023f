"""CI's clock, with real processes."""

import time

from tests.runner import execute
from tests.runner.costs import Cost
from tests.runner.schedule import Job, Phase


def run(directory, deadlines, *commands):
    jobs = [Job(command[0], "seeds", Phase.ALONE, Cost(1, 1), command) for command in commands]
    return [result.job.name for result in execute.run(jobs, directory, (), deadlines)]


def test_no_job_starts_after_the_last_start(tmp_path):
    assert run(tmp_path, execute.Deadlines(), ("true",)) == ["true"]
    assert run(tmp_path, execute.Deadlines(last_start_s=time.monotonic()), ("true",)) == []


def test_a_job_that_runs_at_the_limit_is_interrupted_and_has_no_result(tmp_path):
    assert run(tmp_path, execute.Deadlines(interruption_s=time.monotonic() + 0.2), ("sleep", "1d")) == []
