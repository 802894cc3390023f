"""The table of `shoal status`."""

from api.types.overview import Problem
from api.types.servicestatus import ServiceReport
from cli.swarm import status


def test_data_that_was_left_behind_is_shown_before_the_crashes_that_caused_it():
    problems = [
        Problem(about="tasks", key="crash-loop/id", what="db exits with code 1"),
        Problem(about="volumes", key="volume-left/id/1/n1", what="db.1 moved without its local volumes"),
    ]
    absent = dict.fromkeys(("rollout", "canary", "schedule", "scaling", "volumes"))
    counts = {"running_tasks": 1, "desired_tasks": 1}
    report = ServiceReport(
        id="id", name="db", mode="replicated", waiting=[], leaving=[], problems=problems, **absent, **counts
    )
    assert "db.1 moved without its local volumes" in status.format_table([report])
