"""Lists and fails the background tasks of a daemon in the lab."""

from typing import Any
from urllib.parse import quote

from daemon.background import ALLOW_FAULTS
from lab.lab import Lab
from lab.state import alive
from lab.unixhttp import ask
from tests.support.waiting import DEADLINE_S, until


def background(lab: Lab, host: str) -> dict[str, Any]:
    response = ask(lab.socket(host), "GET", "/debug/background-tasks")
    assert response.status == 200, response.body
    return dict(response.value)


def supervised_tasks(lab: Lab, host: str) -> dict[str, dict[str, Any]]:
    """By name."""
    return {task["Name"]: task for task in background(lab, host)["Supervised"]}


def fail(lab: Lab, host: str, name: str) -> bool:
    """Fail a task, and check that its policy is applied: it runs again, or the daemon exits and is started again here.
    Returns False if no task of that name is running."""
    assert lab.run(host, "touch", f"/run/shoal/{ALLOW_FAULTS}").returncode == 0
    before = supervised_tasks(lab, host).get(name)
    if (
        before is None
        or ask(lab.socket(host), "POST", f"/debug/background-tasks/fail?name={quote(name)}").status == 404
    ):
        return False
    if before["OnFailure"] == "exit":
        until(lambda: not alive(lab.host(host).daemon), what=f"the daemon to exit after {name}")
        assert f"the daemon failed: background task {name} failed" in lab.log(host).read_text(errors="replace")
        lab.start(host, timeout_s=DEADLINE_S)
        return True

    def resumed() -> bool:
        now = supervised_tasks(lab, host).get(name)
        return now is None or (now["Running"] and now["Starts"] != before["Starts"])  # None: its work is done

    until(resumed, what=f"{name} to run again")
    return True
