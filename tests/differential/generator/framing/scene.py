"""The objects that each sequence of requests starts with, and what has become of them."""

import json
import time
from pathlib import Path
from typing import Any
from urllib.parse import quote

from lab.unixhttp import ask
from tests.differential.generator.framing.operations import JSON, PULLED

State = dict[str, Any]
_SCRIPT = "trap 'exit 11' HUP; echo out; echo err >&2; while :; do sleep 60 & wait; done"
"""The exit code shows which signal the container got."""
_EXEC = {"AttachStdout": True, "Cmd": ["sh", "-c", "echo exec; sleep 0.4; exit 5"]}
_READY_S = 20


class Scene:
    """On an engine that nobody else uses."""

    def __init__(self, socket: Path, version: str) -> None:
        self.socket, self._version = socket, version
        self._ask("POST", "/swarm/init", {"ListenAddr": "127.0.0.1:2377", "AdvertiseAddr": "127.0.0.1"})
        self.digest: str = self._ask("GET", f"/distribution/{PULLED}:latest/json")["Descriptor"]["digest"]

    def reset(self) -> None:
        """Remove what requests have made, and create the objects again."""
        for row in self._ask("GET", "/containers/json?all=1"):
            self._ask("DELETE", f"/containers/{row['Id']}?force=1")
        for name in self._images():
            self._ask("DELETE", f"/images/{quote(name)}?force=1")
        for kind in ("secrets", "configs"):
            for row in self._ask("GET", f"/{kind}"):
                self._ask("DELETE", f"/{kind}/{row['ID']}")
        self._ask("DELETE", "/volumes/gen-new")
        for name, labels in (("gen-tmp", {"tmp": "é"}), ("gen-kept", {}), ("gen-up", {})):
            settings = {"Image": "busybox", "Cmd": ["sh", "-c", _SCRIPT], "HostConfig": {"NetworkMode": "none"}}
            self._ask("POST", f"/containers/create?name={name}", settings | {"Labels": labels})
            if name != "gen-up":
                self._ask("POST", "/volumes/create", {"Name": name, "Labels": labels})
                self._ask("POST", "/networks/create", {"Name": name, "Labels": labels})  # refused if it is still there
        self._ask("POST", "/containers/gen-up/start")
        deadline = time.monotonic() + _READY_S
        while not self._has_written_both_lines():
            assert time.monotonic() < deadline, "the container has not started"
            time.sleep(0.01)

    def _has_written_both_lines(self) -> bool:
        return ask(self.socket, "GET", "/containers/gen-up/logs?stdout=1&stderr=1").body.count(b"\n") == 2

    def create_exec(self) -> str:
        """Its ID; one that does not exist if the container has ended."""
        return str(self._ask("POST", "/containers/gen-up/exec", _EXEC).get("Id", "missing"))

    def exec_state(self, exec_id: str) -> str:
        found = self._ask("GET", f"/exec/{exec_id}/json")
        return "running" if found.get("Running") else f"exit code {found.get('ExitCode')}"

    def state(self) -> State:
        """By kind and name. It has nothing that differs between two runs."""
        state: State = {}
        for row in self._ask("GET", "/containers/json?all=1"):
            found = self._ask("GET", f"/containers/{row['Id']}/json")
            if "State" in found:  # it may have gone since the list
                name = found["Name"] if found["Name"].startswith("/gen-") else "(unnamed)"
                status = found["State"]["Status"], found["State"]["ExitCode"]
                state[f"container {name}"] = (*status, found["HostConfig"]["CpuShares"], row["Labels"] or {})
        for row in self._ask("GET", "/volumes")["Volumes"] or []:
            state[f"volume {row['Name']}"] = row["Labels"] or {}
        for row in self._ask("GET", "/networks"):
            if row["Name"].startswith("gen-"):
                state[f"network {row['Name']}"] = row["Labels"] or {}
        for kind in ("secret", "config"):
            for row in self._ask("GET", f"/{kind}s"):
                state[f"{kind} {row['Spec']['Name']}"] = row["Spec"].get("Data")
        state |= {f"image {name}": labels for name, labels in self._images().items()}
        state["uploaded file"] = ask(self.socket, "HEAD", "/containers/gen-kept/archive?path=/uploaded").status
        return state

    def _images(self) -> dict[str, dict[str, str]]:
        """The labels of the images that requests have made, by name."""
        return {
            name: row["Labels"] or {}
            for row in self._ask("GET", "/images/json")
            for name in (*(row["RepoTags"] or ()), *(row["RepoDigests"] or ()))
            if name.startswith(("gen-", PULLED))
        }

    def _ask(self, method: str, path: str, body: object = None) -> Any:
        text, headers = (None, {}) if body is None else (json.dumps(body), {"Content-Type": JSON})
        return ask(self.socket, method, f"/v{self._version}{path}", text, headers).value
