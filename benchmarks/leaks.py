"""Whether the daemons' memory and descriptors level off while deployments and jobs go on.

A manager keeps the entries since its last Raft snapshot in memory, so it grows between two snapshots. Only figures
from the same point of that cycle can be compared: each sample is taken when a snapshot is new and the swarm is at rest.
The figures depend little on the machine's load.
"""

import itertools
import json
import os
import time
from collections.abc import Callable
from pathlib import Path
from urllib.parse import quote

from benchmarks.engine import Client
from benchmarks.growth import Spec, Swarm
from benchmarks.results import keep
from lab import cgroups, swarm
from lab.lab import Lab, running
from lab.wait import until

LEADER, WORKER = "m1", "w1"
SNAPSHOT_TAKEN = b"raft snapshot taken"
REPLICAS = 2
SETTLE_S = 10.0
TIMEOUT_S = 300.0
Figures = dict[str, float]


class Workload:
    """Each round creates objects under new names, uses them, and removes them."""

    def __init__(self, site: Swarm) -> None:
        self._site = site
        self._api = site.api
        self._api("POST", "/networks/create", {"Name": "apps", "Driver": "overlay"})

    def run_round(self, number: int) -> None:
        name = f"web{number}"
        secret = json.loads(self._api("POST", "/secrets/create", {"Name": name, "Data": "c2VjcmV0"}))["ID"]
        file = {"Name": "token", "UID": "0", "GID": "0", "Mode": 0o400}
        secrets = [{"SecretID": secret, "SecretName": name, "File": file}]
        web = self._site.spec(name, "httpd", "-f", replicas=REPLICAS, Secrets=secrets)
        web["TaskTemplate"]["Networks"] = [{"Target": "apps"}]
        web["EndpointSpec"] = {"Ports": [{"TargetPort": 80, "PublishedPort": 8080}]}
        web["UpdateConfig"] = {"Parallelism": 1, "Monitor": 1}
        job = self._site.spec(f"job{number}", "echo", "done")
        job["Mode"] = {"ReplicatedJob": {"MaxConcurrent": 1, "TotalCompletions": 1}}

        self._site.create(web)
        self._site.create(job)
        self._wait(lambda: self._states(web).count("running") == REPLICAS, f"{name} to run")
        self._wait(lambda: "complete" in self._states(job), "the job")
        web["TaskTemplate"]["ContainerSpec"]["Env"] = ["VERSION=2"]
        self._site.update(web)
        self._wait(lambda: self._update_state(web) == "completed", f"the update of {name}")
        self._api("DELETE", f"/services/{name}")
        self._api("DELETE", f"/services/{job['Name']}")
        self._api("DELETE", f"/secrets/{secret}")

    def _states(self, spec: Spec) -> list[str]:
        filters = quote(json.dumps({"service": [spec["Name"]]}))
        return [task["Status"]["State"] for task in json.loads(self._api("GET", f"/tasks?filters={filters}"))]

    def _update_state(self, spec: Spec) -> str:
        service = json.loads(self._api("GET", f"/services/{spec['Name']}"))
        return str(service.get("UpdateStatus", {}).get("State"))

    def _wait(self, condition: Callable[[], bool], what: str) -> None:
        until(condition, timeout_s=TIMEOUT_S, what=what, interval_s=0.1)


def _usage(lab: Lab, host: str) -> Figures:
    """Of the daemon and its helpers. Anonymous memory, unlike PSS, does not depend on who else maps a library."""
    init = lab.host(host).init
    assert init is not None
    kilobytes = descriptors = 0
    for pid in cgroups.processes(lab.name, host) - {init.pid}:
        try:
            status = Path(f"/proc/{pid}/status").read_text()
            descriptors += len(os.listdir(f"/proc/{pid}/fd"))
        except FileNotFoundError, ProcessLookupError:  # it has just ended
            continue
        kilobytes += sum(int(line.split()[1]) for line in status.splitlines() if line.startswith("RssAnon:"))
    role = "leader" if host == LEADER else "worker"
    return {f"{role}: MB": round(kilobytes * 1024 / 1e6, 1), f"{role}: descriptors": descriptors}


def run(*, snapshots: int, interval: int) -> None:
    samples: list[Figures] = []
    with running(f"leaks{os.getpid()}", workers=1) as lab, Client(lab) as api:
        swarm.form(lab)
        lab.docker(LEADER, "swarm", "update", f"--snapshot-interval={interval}")
        workload = Workload(Swarm(lab, api))
        for rounds in itertools.count(1):
            workload.run_round(rounds)
            taken = lab.log(LEADER).read_bytes().count(SNAPSHOT_TAKEN)
            if taken < len(samples):  # the first sample follows the first round, which loads the code
                continue
            time.sleep(SETTLE_S)
            samples.append({"snapshots": taken, "rounds": rounds} | _usage(lab, LEADER) | _usage(lab, WORKER))
            print("; ".join(f"{name} {value}" for name, value in samples[-1].items()), flush=True)
            if taken >= snapshots:
                break
    print(f"kept in {keep('leaks', {'interval': interval, 'samples': samples})}")
