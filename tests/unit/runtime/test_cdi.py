"""Devices that a driver brings into a container."""

from pathlib import Path
from typing import Any

import pytest

from api.errors import Conflict, InvalidArgument
from api.types.container import DeviceRequest
from worker.engine.runtime.cdi import NVIDIA_HOOK, resolve_edits
from worker.engine.runtime.cdiedits import Edits, Hook, apply
from worker.engine.runtime.host import device_node

GPU = [["gpu"]]


@pytest.fixture
def hook(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> str:
    path = tmp_path / NVIDIA_HOOK
    path.write_text("#!/bin/sh\n")
    path.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    return str(path)


@pytest.mark.parametrize(
    ("request_", "env"),
    [
        (DeviceRequest(count=-1, capabilities=GPU), ["NVIDIA_VISIBLE_DEVICES=all"]),
        (DeviceRequest(driver="nvidia", count=2, capabilities=GPU), ["NVIDIA_VISIBLE_DEVICES=0,1"]),
        (DeviceRequest(device_ids=["0", "GPU-x"], capabilities=GPU), ["NVIDIA_VISIBLE_DEVICES=0,GPU-x"]),
        (
            DeviceRequest(count=-1, capabilities=[["tpu"], ["gpu", "compute", "utility"]]),
            ["NVIDIA_VISIBLE_DEVICES=all", "NVIDIA_DRIVER_CAPABILITIES=compute,utility"],
        ),
    ],
)
def test_gpu_requests_are_resolved(hook: str, request_: DeviceRequest, env: list[str]) -> None:
    (found,) = resolve_edits([request_])
    assert found.env == env
    (program,) = found.hooks
    assert (program.moment, program.path, program.args) == ("prestart", hook, (NVIDIA_HOOK, "prestart"))


def test_unavailable_gpus_are_refused(hook: str, monkeypatch: pytest.MonkeyPatch) -> None:
    for request in (DeviceRequest(capabilities=[["tpu"]]), DeviceRequest(driver="odd", capabilities=GPU)):
        with pytest.raises(InvalidArgument, match="could not select device driver"):
            resolve_edits([request])
    with pytest.raises(Conflict, match="cannot set both Count and DeviceIDs"):
        resolve_edits([DeviceRequest(count=1, device_ids=["0"], capabilities=GPU)])
    monkeypatch.setenv("PATH", "/nonexistent")
    with pytest.raises(InvalidArgument, match=r'could not select device driver "" with capabilities: \[\[gpu\]\]'):
        resolve_edits([DeviceRequest(count=-1, capabilities=GPU)])


def test_cdi_devices_are_resolved(tmp_path: Path) -> None:
    (tmp_path / "one").mkdir()
    (tmp_path / "one/a.yaml").write_text(
        "kind: acme.org/dev\n"
        "devices: [{name: x, containerEdits: {env: [OLD=1]}}, {name: y, containerEdits: {env: [Y=1]}}]\n"
    )
    (tmp_path / "two").mkdir()
    (tmp_path / "two/b.json").write_text(
        '{"kind": "acme.org/dev", "containerEdits": {"mounts": [{"hostPath": "/a", "containerPath": "/b"}]},'
        ' "devices": [{"name": "x", "containerEdits": {"additionalGids": [7],'
        ' "deviceNodes": [{"path": "/dev/new", "hostPath": "/dev/null", "permissions": "r", "uid": 5}]}}]}'
    )
    places = [str(tmp_path / "one"), str(tmp_path / "two"), str(tmp_path / "absent")]

    def asked(*names: str) -> list[Edits]:
        return resolve_edits([DeviceRequest(driver="cdi", device_ids=list(names))], places)

    device, common = asked("acme.org/dev=x")
    (node,) = device.devices
    assert (node.path, node.major, node.minor, node.access, node.uid) == ("/dev/new", 1, 3, "r", 5)
    assert device.groups == [7]
    assert common.mounts == [{"source": "/a", "destination": "/b", "options": ["bind"], "type": "bind"}]
    assert asked("acme.org/dev=y")[0].env == ["Y=1"]
    with pytest.raises(InvalidArgument, match=r"unresolvable CDI devices acme\.org/dev=z"):
        asked("acme.org/dev=x", "acme.org/dev=z")
    for text in ("kind: [", "devices: 5", "[]"):
        (tmp_path / "two/c.yaml").write_text(text)
        with pytest.raises(InvalidArgument, match=r"CDI device injection failed: .*/two/c\.yaml"):
            asked("acme.org/dev=x")


def test_cdi_edits_are_applied_to_the_oci_spec() -> None:
    spec: dict[str, Any] = {
        "process": {"env": ["A=1", "B=2"], "user": {"uid": 0}},
        "linux": {"devices": [], "resources": {"devices": []}},
        "mounts": [{"destination": "/proc"}],
    }
    null = device_node("/dev/null", "/dev/x", "rw")
    hook = Hook("createRuntime", "/bin/x", ("x",), ("C=3",), 5)
    changes = Edits(["A=9"], [null], [{"destination": "/b"}], [hook], [7, 7])
    found = apply(spec, [changes])
    assert found["process"] == {"env": ["B=2", "A=9"], "user": {"uid": 0, "additionalGids": [7]}}
    assert found["linux"]["devices"][0]["path"] == "/dev/x"
    rule = {"allow": True, "type": "c", "major": 1, "minor": 3, "access": "rw"}
    assert found["linux"]["resources"]["devices"] == [rule]
    assert [mount["destination"] for mount in found["mounts"]] == ["/proc", "/b"]
    program = {"path": "/bin/x", "args": ["x"], "env": ["C=3"], "timeout": 5}
    assert found["hooks"] == {"createRuntime": [program]}
