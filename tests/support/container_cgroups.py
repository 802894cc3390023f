"""Checks of a container's cgroup that run on this machine and in the virtual machine with cgroup v2."""

import json

from tests.integration.shoald import Api
from tests.support.waiting import until

MIB = 1 << 20
MOVES_TO_A_CHILD = """
for top in /sys/fs/cgroup /sys/fs/cgroup/memory /sys/fs/cgroup/pids; do
    [ -e $top/cgroup.procs ] || continue
    mkdir $top/init $top/work
    echo $$ >$top/init/cgroup.procs
    [ ! -e $top/cgroup.controllers ] || echo +memory +pids >$top/cgroup.subtree_control
    tops="$tops $top"
done
for _ in 1 2 3; do
    sh -c 'for top in $0; do echo $$ >$top/work/cgroup.procs; done; echo moved; exec sleep 1d' "$tops" &
done
wait
"""
"""As systemd and Docker in Docker do."""


def check_child_cgroups_count(api: Api) -> None:
    host = {"Privileged": True, "CgroupnsMode": "private", "Memory": 200 * MIB, "PidsLimit": 50}
    container = api.run("", "sh", "-ec", MOVES_TO_A_CHILD, host=host)
    until(lambda: api("GET", f"/containers/{container}/logs", stdout=1).body.count(b"moved") == 3)

    def stats() -> dict:
        return dict(api.ok("GET", f"/containers/{container}/stats", stream=0, **{"one-shot": 1}))

    assert stats()["memory_stats"]["limit"] == 200 * MIB
    assert stats()["pids_stats"] == {"current": 4, "limit": 50}
    api.ok("POST", f"/containers/{container}/update", {"PidsLimit": -1})
    assert stats()["pids_stats"] == {"current": 4}
    api.ok("DELETE", f"/containers/{container}", force=1)


def oom_events(api: Api, container: str) -> int:
    now = api.ok("GET", "/info")["SystemTime"]
    found = api("GET", "/events", since=1, until=now, filters={"container": [container], "event": ["oom"]})
    return len([json.loads(line) for line in found.body.splitlines()])


def check_oom_kill_is_reported_at_once(api: Api) -> None:
    container = api.run(host={"Memory": 16 * MIB, "MemorySwap": 16 * MIB})

    assert api.exec(container, "dd", "if=/dev/zero", "of=/dev/null", "bs=64M", "count=1")[0] == 137
    until(lambda: bool(oom_events(api, container)))
    state = api.inspect(container)["State"]
    assert (state["Running"], state["OOMKilled"]) == (True, True)
    api.ok("POST", f"/containers/{container}/stop", t=0)
    assert oom_events(api, container) == 1, "the end of the container is no second OOM kill"
    api.ok("POST", f"/containers/{container}/start")
    assert not api.inspect(container)["State"]["OOMKilled"]
    api.ok("DELETE", f"/containers/{container}", force=1)


def check_a_fatal_oom_kill_after_another_is_reported(api: Api) -> None:
    grow = "dd if=/dev/zero of=/dev/null bs=64M count=1"
    script = f"{grow}; until [ -e /go ]; do sleep 0.1; done; exec {grow}"
    container = api.run("", "sh", "-c", script, host={"Memory": 16 * MIB, "MemorySwap": 16 * MIB})
    until(lambda: bool(oom_events(api, container)))
    api.exec(container, "touch", "/go")
    assert api.ok("POST", f"/containers/{container}/wait")["StatusCode"] == 137
    assert oom_events(api, container) == 2
