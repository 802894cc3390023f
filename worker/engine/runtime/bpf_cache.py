"""Compiled seccomp programs, kept between containers: libseccomp takes longer to compile the default profile than crun
takes for all the rest of a start.

A program is found by the hash of its profile, the machine's architecture and the runtime's version. The program reaches
crun in an annotation. Beside the annotation stands a stub profile that refuses everything, so a runtime without
knowledge of the annotation fails closed.
"""

import base64
import hashlib
import json
import os
import platform
import secrets
from pathlib import Path
from typing import Any

from worker.engine.runtime.bpf import optimize

ANNOTATION = "run.oci.seccomp_bpf_data"
_STUB = {"defaultAction": "SCMP_ACT_ERRNO", "syscalls": []}


class BpfCache:
    """Programs by profile, in memory and under `directory`."""

    def __init__(self, directory: Path, version: str) -> None:
        self._directory = directory
        self._salt = f"{platform.machine()}\n{version}\nquickened\n"
        self._enabled = version.startswith("crun")
        self._programs: dict[str, str] = {}
        self._last_profile: Any = None
        self._last_key = ""

    def apply(self, spec: dict[str, Any]) -> str:
        """Put the compiled program into `spec`, if the cache has one.

        Returns:
            The key for `store_optimized`, after the runtime has compiled the program; "" if there is nothing to keep.
        """
        profile = spec.get("linux", {}).get("seccomp")
        if not self._enabled or not profile:
            return ""
        if profile is not self._last_profile:  # most containers have the default profile, which is a single object
            content = self._salt + json.dumps(profile, sort_keys=True)
            self._last_profile, self._last_key = profile, hashlib.sha256(content.encode()).hexdigest()
        key = self._last_key
        program = self._programs.get(key) or self._load(key)
        if not program:
            return key
        spec["linux"] = spec["linux"] | {"seccomp": _STUB}
        spec["annotations"] = spec.get("annotations", {}) | {ANNOTATION: program}
        return ""

    def _load(self, key: str) -> str:
        try:
            content = (self._directory / key).read_bytes()
        except FileNotFoundError:
            return ""
        self._programs[key] = base64.b64encode(content).decode()
        return self._programs[key]

    def store_optimized(self, key: str, compiled: Path) -> None:
        """Keep the runtime's compiled program in a quicker form (`bpf`). A missing or malformed file is passed over.
        Several threads may call this."""
        try:
            content = compiled.read_bytes()
        except OSError:
            return
        if not content or len(content) % 8:
            return
        content = optimize(content, platform.machine())
        self._directory.mkdir(parents=True, exist_ok=True)
        temporary = self._directory / f"{key}.{secrets.token_hex(4)}"  # two containers may bring the same program
        temporary.write_bytes(content)
        os.replace(temporary, self._directory / key)
        self._programs[key] = base64.b64encode(content).decode()
