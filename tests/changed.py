"""Selects the on-request tests that belong to changed files, for `script/test --changed`.

`python -m tests.changed COMMIT` prints a stage and a test file in each line.
"""

from __future__ import annotations

import re
import subprocess
import sys
from collections.abc import Iterable
from fnmatch import fnmatchcase
from pathlib import Path

ROOT = Path(__file__).parent.parent
STAGES = {"site": "site-full", "kernel": "kernel", "arm64": "arm64", "hosts": "hosts"}
"""By directory. The on-request tests of all others are in the stage `thorough`."""
RULES = {
    "*/httpproxy* api/wire/http[lp]* */httpport.py */accesslog.py": "*/test_http* */test_acme.py site/test_site.py",
    "*/volumes/* */volume*.py */homes.py": "*/volumes/* site/test_database.py",
    "cli/swarm/deploy/* cli/swarm/oneoff/* manager/stacks/* examples/*": "*/test_deploy*",
    "worker/engine/networks/* manager/allocator/*": "integration/networks/* e2e/networking/* kernel/test_e[ns][cp]*",
    "worker/engine/build* worker/engine/remotecache/*": "integration/builds/* differential/test_*cache*",
    "worker/engine/images/* worker/engine/registry/* worker/distribution/* manager/images/* daemon/swarm/image* "
    "base/http/*": ("e2e/images/* */test_image_distribution.py */test_service_images.py */test_platforms.py"),
    "worker/engine/containers/* worker/engine/database/* worker/engine/files/*": "e2e/engine/* */test_disk_limits.py",
    "worker/engine/runtime/* worker/engine/syscalls/* */rootfs/*": "integration/runtime/* kernel/* arm64/*",
    "worker/engine/plugin*": "e2e/plugin/*",
    "api/server/* api/wire/versions.py": "integration/api/* integration/clients/* differential/test_[vg]*",
    "manager/orchestrator/* manager/scheduler/* manager/labels/* manager/controlapi/* manager/cron/* worker/exec/*": (
        "e2e/orchestration/*"
    ),
    "raft/* ca/* manager/cluster/* manager/store/* manager/manager.py manager/leadership.py daemon/swarm/*": (
        "e2e/cluster/*"
    ),
    "manager/parts.py manager/server.py": "e2e/cluster/*",
    "manager/dispatcher/* worker/agent/*": "*/test_manager_faults.py */test_service_faults.py */test_failover.py",
    "api/types/* api/rpc/* tests/wirenames/pinned.txt": "*/test_release_upgrade.py",
    "worker/peers/* daemon/services/containers/* daemon/services/accesslog.py daemon/services/nodeservice.py": (
        "*/test_peer_port.py */test_swarm_wide_api.py"
    ),
    "daemon/ui/* api/client/stackcli.py manager/overview/* manager/problems/*": "*/test_web_ui.py */test_observing.py",
    "daemon/services/history/* daemon/services/logsearch.py worker/tasklogs/* cli/swarm/logs.py": (
        "*/test_history_with_old_node.py"
    ),
    "manager/alerts/* manager/problems/* manager/spec/checks.py */hostchecks/*": "*/test_alerts.py",
    "*/reserve/* */gc/pressure.py */hostchecks/*": "*/test_pressure_drill.py hosts/test_small_host.py",
    "daemon/metrics/* cli/host/doctor/*": "*/test_observing.py */test_monitoring.py */test_self_test.py",
    "cli/host/dockerimport/*": "*/test_import_docker.py",
    "script/bootstrap script/package requirements/* pyproject.toml README.md cli/host/install*": (
        "*/test_readme.py */test_pythons.py */test_install.py */test_provisioning.py hosts/*"
    ),
    "cli/swarm/nodes/* api/client/ssh.py daemon/source.py": "hosts/test_nodes.py",
    "*/wireguard/*": (
        "kernel/test_wireguard.py hosts/test_nodes.py site/test_site.py e2e/networking/test_wireguard_relay.py"
    ),
    "tests/simulation/system/*": "*/test_simulation_replay.py",
    "lab/* script/lab": "e2e/test_lab_command.py",
    "compose-test/*": "e2e/test_compose.py hosts/test_vagrant.py",
}
"""Patterns of changed files, and of their tests below `tests/`. A `*` also matches slashes."""


def on_request() -> dict[str, str]:
    """The text of each test file with on-request tests, by its path below `tests/`."""
    texts = {str(file.relative_to(ROOT / "tests")): file.read_text() for file in (ROOT / "tests").rglob("test_*.py")}
    whole = tuple(f"{directory}/" for directory in STAGES if directory != "site")
    marked = {name for name, text in texts.items() if "mark.thorough" in text and not name.startswith("unit/")}
    return {name: text for name, text in texts.items() if name.startswith(whole) or name in marked}


def selected(changed: Iterable[str]) -> list[tuple[str, str]]:
    """(stage, test file). A test file also belongs to itself, and to the modules of `tests` that it imports."""
    tests, found = on_request(), set[str]()
    for file in changed:
        patterns = [each for sources, own in RULES.items() if _matches(file, sources) for each in own.split()]
        found |= {name for name in tests if f"tests/{name}" == file or _matches(name, " ".join(patterns))}
        if file.startswith("tests/") and file.endswith(".py"):
            package, _, module = file.removesuffix(".py").replace("/", ".").rpartition(".")
            imported = re.compile(rf"^from {re.escape(package)}(\.{module} | import .*\b{module}\b)", re.MULTILINE)
            found |= {name for name, text in tests.items() if imported.search(text)}
    return sorted((STAGES.get(name.partition("/")[0], "thorough"), f"tests/{name}") for name in found)


def _matches(name: str, patterns: str) -> bool:
    return any(fnmatchcase(name, pattern) for pattern in patterns.split())


def changed_since(commit: str) -> list[str]:
    """Including changes that are not committed, and new files."""
    files = []
    for words in (
        ("diff", "--name-only", "--no-renames", "-z", "--end-of-options", commit, "--"),
        ("ls-files", "--others", "--exclude-standard", "-z"),
    ):
        done = subprocess.run(["git", *words], cwd=ROOT, capture_output=True, text=True, check=False)
        if done.returncode:
            sys.exit(f"test: cannot list the changes since {commit}: {done.stderr.strip()}")
        files += done.stdout.split("\0")[:-1]
    return files


if __name__ == "__main__":
    sys.stdout.writelines(f"{stage} {file}\n" for stage, file in selected(changed_since(sys.argv[1])))
