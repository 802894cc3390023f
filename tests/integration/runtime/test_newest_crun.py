"""The engine with the crun of Debian's unstable release, which keeps directories of its own in its state root."""

from pathlib import Path

import pytest

from lab.paths import TOOLS
from tests.integration.shoald import NEWEST, running
from tests.plugin_archive import archive
from tests.support.waiting import until

FILES = TOOLS / "newest-crun"
pytestmark = [
    pytest.mark.root,
    pytest.mark.skipif(not FILES.exists(), reason="crun is not in .tools: run script/bootstrap --test --newest"),
]
TWICE = f"""
mount -t overlay overlay -o lowerdir={FILES}/usr:/usr /usr
ip link set lo up
"$0" -m daemon.main "$@"
"""
"""When this daemon ends, `running` starts the next."""


def test_the_daemon_restarts_after_containers_and_a_plugin_have_run(tmp_path: Path) -> None:
    with running("--pidfile", str(tmp_path / "pid"), before=TWICE) as started:
        api = started.at(NEWEST)
        container = api.run(host={"PidMode": "host"})
        api.ok("POST", "/plugins/create", archive(), name="acme/volumes")
        # duration: a parameter of the API
        api.ok("POST", "/plugins/acme/volumes/enable", timeout=30)
        run = api.path.parent / "run"
        for root in (run / "crun", run / "p/crun"):
            assert {".cache", ".empty-directory"} & {path.name for path in root.iterdir()}
        assert (run / "p/crun/.empty-directory").is_dir()

        stop = api.ok(
            "POST", f"/containers/{container}/exec", {"Cmd": ["kill", (tmp_path / "pid").read_text().strip()]}
        )
        api.ok("POST", f"/exec/{stop['Id']}/start", {"Detach": True})
        until(lambda: (api.path.parent / "log").read_text().count("daemon ready") == 2)
        assert api.exec(container, "ls", "/sys/firmware") == (0, ""), "masked by the empty directory"
        assert api.ok("GET", "/plugins/acme/volumes/json")["Enabled"]
        assert "no known container" not in (api.path.parent / "log").read_text()
        assert api.output("echo", "hi") == "hi\n"
