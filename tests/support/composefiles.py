"""Draws services of Compose files with unusual but valid values, and a script that prints what their containers see."""

import json
import os
import random
from typing import Any

from tests.support.deploy import Project

SEED = int(os.environ.get("SHOAL_TEST_SEED", "1"))
TEXTS = ("", " ", "a b", "é☃", "$$HOME", "{{ x }}", "{{", "a=b", "#c", "'q\"", "\\n", "two\nlines", "-1", "no", "%s")
FILES = {
    "files/plain.conf": ("a\r\nb", 0o644),
    "files/run.sh": ("#!/bin/sh\n", 0o755),
    "files/group-only": ("é\n", 0o640),
    "files/with space é": ("c\n", 0o644),
    "files/public": ("d\n", 0o444),
    "files/a.env": ("FROM_FILE='a # b'\nexport_=1\n", 0o644),
}
"""The text and mode of each."""
PROBE = r"""
id; pwd; cat /proc/self/oom_score_adj /proc/sys/net/core/somaxconn
env | grep -v '^HOSTNAME=' | sort
[ -z "$HAS_HOSTNAME" ] || hostname
tr '\0' '|' </proc/$(pidof sleep)/cmdline; echo; cat /proc/1/comm
grep -E '^(CapBnd|NoNewPrivs|Seccomp):' /proc/self/status
grep -E 'open files|core file' /proc/self/limits
grep '\.invalid' /etc/hosts | tr '\t' ' ' | sort; grep -E '^search.*invalid' /etc/resolv.conf
awk '$2 == "/" { print substr($4, 1, 2) }' /proc/mounts
awk '$2 ~ /^\/m\/t/ { print $2, $3, $4 ~ /noexec/ } $2 ~ /^\/m\/v/ { print $2, substr($4, 1, 2) }' /proc/mounts | sort
stat -c '%n %a %u:%g' /m/towned 2>/dev/null
df -k /dev/shm | awk 'NR == 2 { print $2 }'; ls /dev/other 2>&1
find /m /run/secrets -type f 2>/dev/null | sort | while read -r f; do stat -c '%n %a %u:%g' "$f"; md5sum "$f" 2>&1; done
true
"""


def write(project: Project, services: dict[str, Any]) -> None:
    """The Compose file, and the files that its services may use."""
    project.write({name: text for name, (text, _) in FILES.items()})
    for name, (_, mode) in FILES.items():
        (project.directory / name).chmod(mode)
    document = {
        "services": services,
        "volumes": {"rows": None, "pair": None, "Da.ta_1": None},
        "secrets": {"Key.1": {"file": "./files/public"}},
        "configs": {"page_1": {"file": "./files/public"}},
    }
    project.write({"compose.yaml": json.dumps(document, ensure_ascii=False)})


def draw_service(draw: random.Random, *, share: float) -> dict[str, Any]:
    """`share`: the probability of each optional key."""
    one = draw.choice
    names = ("A", "lower", "with.dot", "_9", "É")
    mounts = [
        "./files/plain.conf:/m/plain.conf:ro",
        "./files/run.sh:/m/sub/run.sh:ro",
        "./files/group-only:/m/group-only:ro",
        {"type": "bind", "source": "./files/with space é", "target": "/m/with space é", "read_only": True},
        "Da.ta_1:/m/volume:ro",
        "/m/volume-without-name",
    ]
    optional = {
        "environment": {name: one(TEXTS) for name in draw.sample(names, 3)},
        "env_file": "files/a.env",
        "labels": {f"org.example.{name}": one(TEXTS) for name in draw.sample(names, 2)},
        "entrypoint": ["env", f"E={one(TEXTS[:4])}"],
        "user": one(["1234", "1234:5678", "0:0", "nobody"]),
        "group_add": [one(["7", "65000"])],
        "working_dir": one(["/tmp", "/new dir/é", "/etc/"]),
        "hostname": one(["h", "UPPER", "a-1.b"]),
        "extra_hosts": draw.sample(["a.invalid:192.0.2.1", "six.invalid:2001:db8::1", "b.invalid=192.0.2.2"], 2),
        "dns_search": ["x.invalid", "a.invalid"],
        "read_only": True,
        "tty": True,
        "stdin_open": True,
        "stop_signal": one(["SIGINT", "SIGKILL"]),
        "cap_add": [one(["NET_ADMIN", "CAP_SYS_PTRACE"])],
        "cap_drop": [one(["ALL", "CHOWN", "net_raw"])],
        "security_opt": [one(["no-new-privileges", "no-new-privileges:true", "seccomp=unconfined"])],
        "sysctls": {"net.core.somaxconn": draw.randint(200, 999)},
        "ulimits": {"nofile": {"soft": draw.randint(100, 999), "hard": 1000}, "core": 0},
        "oom_score_adj": draw.randint(1, 999),
        "mem_limit": one(["64m", "0.25g", "100000kb"]),
        "cpus": one([0.5, "0.25", 1]),
        "pids_limit": draw.randint(50, 99),
        "shm_size": one(["1m", "3145728"]),
        "devices": ["/dev/null:/dev/other"],
        "tmpfs": [one(["/m/tmp", "/m/tmp:exec", "/m/t-1:size=1m,mode=1777"])],
        "volumes": draw.sample(mounts, draw.randint(2, len(mounts))),
        "secrets": [one(["Key.1", {"source": "Key.1", "target": "other.name"}])],
        "configs": [{"source": "page_1", "target": "/m/page"}],
        "healthcheck": {"test": one(["true", ["CMD", "true"]]), "interval": "0.2s", "timeout": "1m30s", "retries": 50},
    }
    service = {key: value for key, value in optional.items() if draw.random() < share}
    if "hostname" in service:
        service["environment"] = service.get("environment", {}) | {"HAS_HOSTNAME": "1"}
    return service | {
        "image": "busybox",
        "init": True,
        "command": one(["sleep 1d", ["sleep", "86400"], "sleep '1d' \"1\""]),
        "stop_grace_period": "0s",
        "deploy": {"update_config": {"monitor": "300ms"}},
    }
