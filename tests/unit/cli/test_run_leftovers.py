"""`shoal run` removes the temporary services of killed clients, and nothing else."""

from types import SimpleNamespace

from api.types.stacks import ONE_OFF_LABEL
from base.clock import NS, rfc3339nano
from cli.swarm.oneoff.leftovers import remove_abandoned

NOW = 1_000_000 * NS
TASKS = {
    "web-run-000001": [("complete", 86_401)],
    "web-run-000002": [("failed", 86_401)],
    "web-run-000003": [("complete", 50_000)],
    "web-run-000004": [("running", 90_000)],
    "web-run-000005": [("orphaned", 90_000)],
    "web-run-000006": [],
    "labelled-by-a-user": [("complete", 90_000)],
}
"""By service, each task's state, and for how many seconds it has had it."""


class Manager:
    def __init__(self):
        self.requests = []

    def get(self, path, kind, filters):
        if path == "/services":
            assert filters == {"label": [ONE_OFF_LABEL]}
            return [SimpleNamespace(id=name, spec={"Name": name}) for name in TASKS]
        times = [(state, rfc3339nano(NOW - age_s * NS)) for state, age_s in TASKS[filters["service"][0]]]
        return [
            SimpleNamespace(status=SimpleNamespace(state=state), created_at=at, updated_at=at) for state, at in times
        ]

    def request(self, method, path):
        self.requests.append(f"{method} {path}")


def test_only_a_service_whose_command_exited_a_day_ago_is_removed(capsys):
    manager = Manager()
    remove_abandoned(manager, "another-stack", NOW)
    assert not manager.requests
    remove_abandoned(manager, "", NOW)
    assert manager.requests == ["DELETE /services/web-run-000001", "DELETE /services/web-run-000002"]
    assert "removed web-run-000001, which an earlier shoal run has left (" in capsys.readouterr().err
