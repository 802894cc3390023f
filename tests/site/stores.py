"""SQLite in its default journal mode and Redis with constant AOF rewrites, in one task under write load."""

import sys

from lab.engines import MIRROR
from lab.paths import ROOT
from tests.site import images
from tests.site.deployment import DEADLINE_S, Site

SERVICE = "stores"
WRITER = """
cd /data
redis-server --appendonly yes --appendfsync always --save '' >/dev/null &
trap 'redis-cli shutdown; exit' TERM
until [ "$(redis-cli ping)" = PONG ]; do usleep 100000; done
sqlite3 db 'create table if not exists entries(id integer primary key, filler)'
n=$(sqlite3 db 'select count(*) from entries')
echo $n >/tmp/found
[ $n = 0 ] || redis-cli zadd entries $n $n
while :; do
    n=$((n + 1))
    sqlite3 -cmd '.timeout 60000' db "insert into entries values($n, randomblob(30000))" || exit
    redis-cli zadd entries $n $n && redis-cli bgrewriteaof
    echo $n >/tmp/next; mv /tmp/next /tmp/acknowledged
    usleep 50000
done >/dev/null
"""


class Stores:
    def __init__(self, site: Site, labels: dict[str, str], node: str) -> None:
        """Starts on this node, and may move to any worker."""
        self.site = site
        images.build_missing([SERVICE])
        push = (sys.executable, "-m", "tests.site.images", MIRROR, SERVICE)
        pushed = site.lab.run("registry", "env", f"PYTHONPATH={ROOT}", *push, timeout_s=DEADLINE_S)
        assert pushed.returncode == 0, pushed.stderr
        site.docker(
            *("service", "create", "--detach", f"--name={SERVICE}", "--mount=src=stores,dst=/data"),
            *(f"--label={key}={value}" for key, value in labels.items()),
            *("--constraint=node.role==worker", f"--constraint=node.hostname=={node}"),
            *(f"{MIRROR.removeprefix('http://')}/site/{SERVICE}", "sh", "-c", WRITER),
        )
        self.acknowledged(node)
        site.docker("service", "update", "--detach", f"--constraint-rm=node.hostname=={node}", SERVICE)

    def _run(self, node: str, *command: str) -> str:
        def attempt() -> str | None:
            tasks = self.site.tasks(SERVICE)
            if self.site.task_nodes(SERVICE) != [node] or not tasks:
                return None
            container = tasks[0]["Status"]["ContainerStatus"]["ContainerID"]
            done = self.site.lab.run(node, "docker", "exec", container, *command)
            return done.stdout.strip() if done.returncode == 0 else None

        return self.site.wait(attempt, f"{command[0]} in the task on {node}")

    def acknowledged(self, node: str) -> int:
        """The last number that both programs have committed. Waits until the task writes on this node."""
        return int(self._run(node, "cat", "/tmp/acknowledged"))

    def check(self, node: str, at_least: int) -> None:
        """Both have every number, and the task had that many when it started."""
        self.acknowledged(node)
        assert int(self._run(node, "cat", "/tmp/found")) >= at_least
        query = "pragma integrity_check; select count(*) = max(id) from entries"
        assert self._run(node, "sqlite3", "-cmd", ".timeout 60000", "/data/db", query).split() == ["ok", "1"]
        numbers = self._run(node, "redis-cli", "zrange", "entries", "0", "-1").split()
        assert numbers == [str(number) for number in range(1, len(numbers) + 1)]
