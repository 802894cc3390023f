"""New connections per second to a published port, beside release 0.9.0, with and without ufw.

Both versions run at the same time, each in its own lab, and take turns, so a busy machine slows both alike.
"""

import contextlib
import json
import os
import statistics
import tempfile
from functools import partial
from pathlib import Path

from benchmarks import results
from lab.dockerd import load
from lab.image import archive, build
from lab.lab import Lab, running
from lab.wait import until
from tests import releases
from tests.support.firewalls import ECHO, FIREWALLS, SERVER, SET_UP, STRANGER, in_root

EARLIER = releases.V0_9_0
"""The last release whose ports bypass the firewall."""
PORT = 8080


def run(turns: int, connections: int) -> None:
    """Prints the medians, and the median of each turn's ratio."""
    with contextlib.ExitStack() as stack:
        program = releases.unpack(EARLIER, Path(stack.enter_context(tempfile.TemporaryDirectory())))
        labs = {name: stack.enter_context(running(f"fw{os.getpid()}-{name}")) for name in ("earlier", "this")}
        releases.install(labs["earlier"], "m1", program)
        for lab in labs.values():
            load(lab.socket("m1"), archive(build(), "busybox:latest"))
            lab.docker("m1", "swarm", "init", "--advertise-addr", lab.host("m1").address)
            lab.docker("m1", "service", "create", "-p", f"{PORT}:80", *SERVER)
        metrics: dict[str, object] = {"no firewall": _compare(labs, turns, connections)}
        for lab in labs.values():
            _run(lab, "m1", "sh", "-ec", SET_UP)
            _run(lab, "m1", *in_root(f"{FIREWALLS['ufw'].turn_on}; ufw allow {PORT}/tcp"))
        until(lambda: "_firewall" in _run(labs["this"], "m1", *in_root("nft list tables")), timeout_s=60, what="rules")
        metrics["ufw"] = _compare(labs, turns, connections)
    for name, figures in metrics.items():
        print(f"{name}: {figures}")
    print(results.keep("firewall", metrics))


def _compare(labs: dict[str, Lab], turns: int, connections: int) -> dict[str, float]:
    rates: dict[str, list[float]] = {name: [] for name in labs}
    for lab in labs.values():
        until(partial(_responds, lab), timeout_s=60, what="the port")
    for turn in range(turns):
        for name in sorted(labs, reverse=bool(turn % 2)):
            words = (labs[name].host("m1").address, str(PORT), "tcp", str(connections))
            result = json.loads(_run(labs[name], STRANGER, *ECHO, "flood", *words))
            assert not result["lost"], result
            rates[name].append(connections / result["seconds"])
    ratios = [this / earlier for this, earlier in zip(rates["this"], rates["earlier"], strict=True)]
    lower, median, upper = statistics.quantiles(ratios)
    medians = {f"{name}_per_s": round(statistics.median(values)) for name, values in rates.items()}
    return medians | {"ratio": round(median, 3), "lower_quartile": round(lower, 3), "upper_quartile": round(upper, 3)}


def _responds(lab: Lab) -> bool:
    return any(json.loads(_run(lab, STRANGER, *ECHO, "ask", "1", "0", f"{lab.host('m1').address},{PORT},tcp")))


def _run(lab: Lab, host: str, *argv: str) -> str:
    done = lab.run(host, *argv)
    assert done.returncode == 0, done.stderr
    return done.stdout
