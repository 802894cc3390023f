"""`shoal doctor` runs a real container, and leaves nothing behind."""

import os
import signal
import subprocess
import sys
from http.client import HTTPException
from pathlib import Path

import pytest

from lab.lab import running as running_lab
from lab.state import alive
from tests.integration.shoald import Api, running
from tests.support.doctor import doctor, inside
from tests.support.waiting import until

pytestmark = pytest.mark.root


def objects(api: Api) -> list[set[str]]:
    return [
        {resource["Id"] for resource in api.ok("GET", path, all=1)}
        for path in ("/containers/json", "/networks", "/images/json")
    ]


def test_a_runtime_that_fails_is_a_fault_and_an_interrupted_doctor_leaves_nothing(tmp_path: Path) -> None:
    broken, hold = tmp_path / "broken", tmp_path / "hold"
    runtime = tmp_path / "crun"
    runtime.write_text(f"""#!/bin/sh
case " $* " in *" create "*) [ ! -e {broken} ] || exit 1; while [ -e {hold} ]; do sleep 0.05; done ;; esac
exec crun "$@"
""")
    runtime.chmod(0o755)
    with running("--add-runtime", f"own={runtime}", "--default-runtime", "own") as api:
        api.ok("DELETE", "/images/busybox")  # the test needs no image of the user's
        before = objects(api)
        broken.touch()
        status, found = doctor(api)
        assert status == 1
        assert found["containers"][0].startswith("fault: a test container failed: OCI runtime create failed")
        assert objects(api) == before

        broken.rename(hold)
        command = [*inside(api)[:-1], sys.executable, "-m", "cli", "doctor", "-H", f"unix://{api.path}"]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
            until(lambda: objects(api)[0], what="the test container")
            process.send_signal(signal.SIGKILL)
        hold.unlink()
        until(lambda: objects(api) == before, what="the removal of the test's objects")


def test_a_name_that_does_not_resolve_is_reported(tmp_path: Path) -> None:
    """The runtime of this daemon points the container to an address without a DNS server."""
    runtime = tmp_path / "crun"
    runtime.write_text("""#!/bin/sh
for file in DATA/containers/*/resolv.conf; do [ ! -e "$file" ] || echo nameserver 127.0.0.99 >"$file"; done
exec crun "$@"
""")
    runtime.chmod(0o755)
    with running("--add-runtime", f"own={runtime}", "--default-runtime", "own") as api:
        runtime.write_text(runtime.read_text().replace("DATA", str(api.path.parent / "lib")))
        assert api.ok("POST", "/debug/self-test")["Step"] == "dns"


def test_a_restart_removes_the_leftovers_of_a_killed_self_test() -> None:
    with running_lab(f"{os.environ.get('SHOAL_TEST_RUN', f't{os.getpid()}')}-self", registry=False) as lab:
        api = Api(lab.socket("m1"), version="1.44")
        before = objects(api)
        lab.stop("m1")
        lab.start("m1", env={"SHOAL_CRASH_AT": "netns.made"})
        with pytest.raises((OSError, HTTPException)):
            api("POST", "/debug/self-test")
        until(lambda: not alive(lab.host("m1").daemon), what="the end of the daemon")
        lab.start("m1")
        assert objects(api) == before
