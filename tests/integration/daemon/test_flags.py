"""Settings of the daemon that containers without a wish of their own get."""

import json
from pathlib import Path

import pytest

from tests.integration.shoald import NEWEST, running

pytestmark = pytest.mark.root


def test_the_cgroup_parent_flag_sets_the_default_cgroup_of_containers() -> None:
    with running("--cgroup-parent", "/shoal-test-parent") as api:
        own = api.output("cat", "/proc/self/cgroup", host={"CgroupParent": "shoal"})
        assert ":/shoal-test-parent/" in api.output("cat", "/proc/self/cgroup")
        assert ":/shoal/" in own
        assert api.inspect(api.create(""))["HostConfig"]["CgroupParent"] == ""


def test_cdi_hooks_run_and_devices_belong_to_the_user(tmp_path: Path) -> None:
    """The hooks read their input: crun 1.8 dies of SIGPIPE if a hook exits before it has written the state."""
    stages = ["createRuntime", "poststart", "poststop"]
    scripts = {name: f"cat >/dev/null; echo {name} >>{tmp_path}/ran" for name in stages}
    scripts["poststart"] = f"sleep 0.5; {scripts['poststart']}"  # it outlasts the container
    hooks = [{"hookName": name, "path": "/bin/sh", "args": ["sh", "-c", scripts[name]]} for name in stages]
    nodes = [
        {"path": "/dev/mine", "hostPath": "/dev/zero", "fileMode": 0o600},
        {"path": "/dev/roots", "hostPath": "/dev/zero", "uid": 0, "gid": 0},
    ]
    devices = [{"name": "x", "containerEdits": {"deviceNodes": nodes, "hooks": hooks}}]
    (tmp_path / "acme.json").write_text(json.dumps({"cdiVersion": "0.5.0", "kind": "acme.org/dev", "devices": devices}))
    with running("--cdi-spec-dir", str(tmp_path)) as api:
        host = {"DeviceRequests": [{"Driver": "cdi", "DeviceIDs": ["acme.org/dev=x"]}]}
        script = "stat -c %u:%g /dev/mine /dev/roots; head -c 2 /dev/mine | wc -c"
        assert api.at(NEWEST).output("sh", "-c", script, host=host, User="1000:7") == "1000:7\n0:0\n2\n"
        assert (tmp_path / "ran").read_text().split() == stages


def test_devices_from_device_drivers(tmp_path: Path) -> None:
    """`--gpus` by NVIDIA's hook, which has to be on the PATH, and `--device KIND=NAME` by files."""
    hook = tmp_path / "bin/nvidia-container-runtime-hook"
    hook.parent.mkdir()
    hook.write_text(f"#!/bin/sh\ncat >{tmp_path}/state\n")
    hook.chmod(0o755)
    edits = {"env": ["BY=cdi"], "deviceNodes": [{"path": "/dev/mine", "hostPath": "/dev/zero"}]}
    kind = {"cdiVersion": "0.5.0", "kind": "acme.org/dev", "devices": [{"name": "x", "containerEdits": edits}]}
    (tmp_path / "acme.json").write_text(json.dumps(kind))
    with running("--cdi-spec-dir", str(tmp_path), before=f"export PATH={hook.parent}:$PATH; ") as api:
        newest = api.at(NEWEST)
        assert newest.ok("GET", "/info")["CDISpecDirs"] == [str(tmp_path)]
        wanted = [{"Driver": "cdi", "DeviceIDs": ["acme.org/dev=x"]}, {"Count": -1, "Capabilities": [["gpu"]]}]
        script = "echo $BY $NVIDIA_VISIBLE_DEVICES; head -c 2 /dev/mine | wc -c"
        assert newest.output("sh", "-c", script, host={"DeviceRequests": wanted}) == "cdi all\n2\n"
        assert json.loads((tmp_path / "state").read_text())["bundle"]
