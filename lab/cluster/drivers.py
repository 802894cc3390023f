"""Drivers for clusters: namespaces of the lab, containers of docker-compose, and virtual machines of Vagrant."""

import json
import os
import shlex
import subprocess
from collections.abc import Mapping, Sequence

from lab.cluster.cluster import Cluster, Done, hosts, wait_answers
from lab.lab import Lab
from lab.paths import NEWER, ROOT, LabError, base_environment, program

MANAGERS: tuple[str, ...] = ("m1", "m2", "m3")
WORKERS: tuple[str, ...] = ("w1", "w2")
COMPOSE_TEST = ROOT / "compose-test"
COMPOSE = ROOT / ".tools" / "compose" / "docker-compose"
COMPOSE_2 = NEWER / "usr/libexec/docker/cli-plugins/docker-compose"


class LabCluster(Cluster):
    """A running lab with three managers and two workers."""

    managers, workers = MANAGERS, WORKERS

    def __init__(self, lab: Lab) -> None:
        self._lab = lab

    def run(self, host: str, *argv: str, timeout_s: float = 60) -> Done:
        return self._lab.run(host, *argv, timeout_s=timeout_s)

    def address(self, host: str) -> str:
        return self._lab.host(host).address

    def kill(self, host: str) -> None:
        self._lab.kill(host)

    def start(self, host: str) -> None:
        self._lab.start(host)

    def power_off(self, host: str) -> None:
        self._lab.power_off(host)

    def power_on(self, host: str) -> None:
        self._lab.start(host)

    def cut(self, host: str) -> None:
        self._lab.partition([host], [each for each in hosts(self) if each != host])

    def heal(self, host: str) -> None:
        self._lab.heal([host], [each for each in hosts(self) if each != host])


class ComposeCluster(Cluster):
    """The containers of compose-test/docker-compose.yml on the engine behind `docker_host`."""

    managers, workers = MANAGERS, WORKERS

    def __init__(self, docker_host: str, project: str = "shoaltest", *, today: bool = False) -> None:
        """`today`: use `docker compose` 2, which speaks the newest API and builds with BuildKit, instead of
        docker-compose 1.29."""
        self._project, self._today = project, today
        self._environment = base_environment() | {"DOCKER_HOST": docker_host, "COMPOSE_PROJECT_NAME": project}
        if today:
            self._program = [str(COMPOSE_2)]  # compose 2 also runs as a program without the docker CLI
            self._environment.pop("DOCKER_API_VERSION", None)
        else:
            # Debian's package needs Debian's Python: it imports modules that Python 3.13 has removed.
            self._program = ["/usr/bin/python3", str(COMPOSE / "usr/bin/docker-compose")]
            self._environment |= {
                "COMPOSE_API_VERSION": "1.24",
                "COMPOSE_DOCKER_CLI_BUILD": "0",
                "PYTHONPATH": str(COMPOSE / "usr/lib/python3/dist-packages"),
            }

    def up(self) -> None:
        """Build the image and start the nodes, which are in no swarm yet."""
        self._compose("build", "m1")
        self._compose("up", "-d", "--no-build")

    def down(self) -> None:
        """Remove the nodes, their disks and their network."""
        self._compose("down", "--volumes", "--timeout", "1")

    def run(self, host: str, *argv: str, timeout_s: float = 60) -> Done:
        return self._docker("exec", self._container(host), *argv, timeout_s=timeout_s)

    def address(self, host: str) -> str:
        done = _checked(self._docker("inspect", self._container(host)))
        networks: Mapping[str, Mapping[str, str]] = json.loads(done.stdout)[0]["NetworkSettings"]["Networks"]
        return next(iter(networks.values()))["IPAddress"]

    def kill(self, host: str) -> None:
        _checked(self.run(host, "shoal-node", "kill"))

    def start(self, host: str) -> None:
        _checked(self.run(host, "shoal-node", "start"))
        wait_answers(self, host)

    def power_off(self, host: str) -> None:
        _checked(self._docker("kill", self._container(host)))

    def power_on(self, host: str) -> None:
        _checked(self._docker("start", self._container(host)))
        wait_answers(self, host)

    def cut(self, host: str) -> None:
        _drop_others(self, host)

    def heal(self, host: str) -> None:
        _checked(self.run(host, "nft", "delete table inet cut"))

    def _container(self, host: str) -> str:
        return ("-" if self._today else "_").join((self._project, host, "1"))

    def _docker(self, *argv: str, timeout_s: float = 60) -> Done:
        return _run([str(program("docker")), *argv], timeout_s, self._environment)

    def _compose(self, *argv: str) -> None:
        _checked(_run([*self._program, "-f", "docker-compose.yml", *argv], 300, self._environment))


class VagrantCluster(Cluster):
    """The machines of compose-test/Vagrantfile, up and provisioned, in the default size."""

    managers, workers = MANAGERS, WORKERS

    def run(self, host: str, *argv: str, timeout_s: float = 60) -> Done:
        words = shlex.join(["sudo", "env", "DOCKER_HOST=unix:///run/shoal/shoal.sock", *argv])
        return self._vagrant("ssh", host, "--no-tty", "-c", words, timeout_s=timeout_s)

    def address(self, host: str) -> str:
        """See Cluster; the addresses are those of the Vagrantfile."""
        return f"192.168.56.{(10 if host in self.managers else 20) + int(host[1:])}"

    def kill(self, host: str) -> None:
        """See Cluster. Neither systemd nor a client may start shoald again."""
        drop_in = "/run/systemd/system/shoald.service.d/scenarios.conf"
        keep_down = f"printf '[Service]\\nRestart=no\\n' | install -D -m 644 /dev/stdin {drop_in}"
        _checked(self.run(host, "sh", "-ec", f"{keep_down}; systemctl daemon-reload; systemctl stop shoald.socket"))
        _checked(self.run(host, "systemctl", "kill", "--kill-who=main", "--signal=KILL", "shoald"))
        _checked(self.run(host, "sh", "-c", "while systemctl is-active -q shoald; do sleep 0.1; done"))

    def start(self, host: str) -> None:
        _checked(self.run(host, "systemctl", "start", "shoald"))

    def power_off(self, host: str) -> None:
        _checked(self._vagrant("halt", "--force", host, timeout_s=120))

    def power_on(self, host: str) -> None:
        _checked(self._vagrant("up", "--no-provision", host, timeout_s=300))
        wait_answers(self, host)

    def cut(self, host: str) -> None:
        _drop_others(self, host)

    def heal(self, host: str) -> None:
        _checked(self.run(host, "nft", "delete table inet cut"))

    def _vagrant(self, *argv: str, timeout_s: float = 60) -> Done:
        return _run([str(program("vagrant")), *argv], timeout_s, dict(os.environ))


def _drop_others(cluster: Cluster, host: str) -> None:
    """Drop packets from and to the other hosts. `docker exec` and ssh from outside still work."""
    others = ", ".join(cluster.address(each) for each in hosts(cluster) if each != host)
    rules = "table inet cut {\n"
    for hook, side in (("input", "saddr"), ("output", "daddr")):
        rules += f"chain {hook} {{ type filter hook {hook} priority -300; ip {side} {{ {others} }} drop; }}\n"
    _checked(cluster.run(host, "nft", rules + "}"))


def _run(command: Sequence[str], timeout_s: float, environment: Mapping[str, str]) -> Done:
    return subprocess.run(
        command,
        cwd=COMPOSE_TEST,
        env=environment,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=timeout_s,
        check=False,
    )


def _checked(done: Done) -> Done:
    if done.returncode != 0:
        words = " ".join(str(word) for word in done.args)
        raise LabError(f"{words}: exit {done.returncode}: {(done.stderr or done.stdout).strip()[-2000:]}")
    return done
