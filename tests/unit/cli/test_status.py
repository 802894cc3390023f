"""The table of `shoal status`."""

from api.types.httpproxy import RouteReport
from api.types.overview import Problem
from api.types.servicestatus import ServiceReport
from cli import output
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


def test_a_route_whose_requests_wait_is_not_said_to_give_a_503():
    route = RouteReport(
        service="a", urls=[], port=80, tls="", certificates=[], requests=0, errors=0, unavailable="no task runs"
    )
    assert list(status.route_lines(route))[-1] == "requests get a 503: no task runs"
    route.holds_requests = True
    assert list(status.route_lines(route))[-1] == "requests wait up to 75 s for a task: no task runs"


def test_only_the_columns_that_do_not_fit_follow_their_rows():
    rows = [("NAME", "URL", "NOTE"), ("a", "u" * 60, "n" * 40), ("b", "", "")]
    assert output.format_narrow_table(rows, ["NOTE", "URL"]).splitlines() == [
        "NAME  URL",
        f"a     {'u' * 60}",
        f"    note: {'n' * 40}",
        "b     -",
    ]
    assert output.format_narrow_table([rows[0], rows[2]], ["NOTE", "URL"]) == "NAME  URL  NOTE\nb     -    -"
