"""A lab as an object, for the command line, the end-to-end tests and the benchmarks.

Every method keeps the state file up to date. `down` works in any state, also after the lab command has crashed.
"""

import contextlib
import fcntl
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from http.client import HTTPException
from pathlib import Path

import msgspec

from lab import cgroups, engines, hosts, network, wireguard
from lab import sites as places
from lab import state as states
from lab.paths import (
    DISK,
    HTTP_TOOLS,
    ROOT,
    RUN,
    TOOLS,
    VENV_BIN,
    LabError,
    base_environment,
    disk_dir,
    program,
    run_dir,
)
from lab.state import Distance, Engine, Host, Process, State, alive
from lab.unixhttp import ask
from lab.wait import DEADLINE_S, until

HOST_BIN = "/run/lab/bin"
"""First on the engine's PATH."""
REGISTRY_CONFIG = """\
version: 0.1
log: {level: warn, accesslog: {disabled: true}}
storage: {filesystem: {rootdirectory: /var/lib/registry}, delete: {enabled: true}}
http: {addr: "0.0.0.0:5000"}
"""


class Lab:
    """One lab, by name."""

    def __init__(self, name: str = "lab") -> None:
        if not name.replace("-", "").isalnum() or len(name) > 24:
            raise LabError(f"not a lab name: {name!r} (letters, digits and dashes, at most 24)")
        self.name = name

    # ---- life ----

    def up(
        self,
        *,
        managers: int = 3,
        workers: int = 2,
        engine: Engine = "shoald",
        registry: bool = True,
        daemon_args: Sequence[str] = (),
        timeout_s: float = DEADLINE_S,
        unprivileged: bool = False,
        behind_nat: Sequence[str] = (),
        start_engines: bool = True,
    ) -> None:
        """Make the hosts and start their engines; returns when every engine answers /_ping. Calls `down` after a
        failure. `unprivileged`, or SHOAL_LAB_UNPRIVILEGED=1 for all labs, gives each host a user namespace. The
        hosts of `behind_nat` have private addresses, and accept connections only from the registry's host.
        Without `start_engines`, the hosts run nothing until `start`."""
        unprivileged = unprivileged or os.environ.get("SHOAL_LAB_UNPRIVILEGED") == "1"
        if os.geteuid() != 0:
            raise LabError("a lab needs root, to create namespaces, mounts and cgroups")
        if managers + workers < 1:
            raise LabError("a lab needs at least one host")
        if run_dir(self.name).exists():
            raise LabError(f"lab {self.name} is already up: script/lab --name {self.name} down")
        plan = [("manager", f"m{n}", n) for n in range(1, managers + 1)]
        plan += [("worker", f"w{n}", n) for n in range(1, workers + 1)]
        if unknown := set(behind_nat) - {name for _, name, _ in plan}:
            raise LabError(f"no host {', '.join(sorted(unknown))} in this lab")
        members = {
            name: Host(
                name=name,
                role=role,  # type: ignore[arg-type]
                address=network.address(role, n, behind_nat=name in behind_nat),
                unprivileged=unprivileged,
            )
            for role, name, n in plan
        }
        try:
            states.save(State(name=self.name, engine=engine, daemon_args=tuple(daemon_args), hosts=members))
            self._power_on_switch()
            if behind_nat:
                network.add_nat(self.name, self.host("switch"))
            if registry:
                self._power_on_registry()
            for name in members:
                self._power_on(name)
            if not start_engines:
                return
            for name in members:
                self._start_engine(name)
            for name in members:
                self.wait_ping(name, timeout_s=timeout_s)
        except BaseException:
            if not os.environ.get("SHOAL_LAB_KEEP"):
                self.down()
            raise

    def down(self) -> None:
        """Remove the whole lab: processes, namespaces (with their links and mounts), cgroups and directories."""
        cgroups.kill(self.name)
        cgroups.remove(self.name)
        for directory, parent in ((run_dir(self.name), RUN), (disk_dir(self.name), DISK)):
            _remove_tree(directory)
            with contextlib.suppress(OSError):  # other labs
                parent.rmdir()

    # ---- hosts ----

    def state(self) -> State:
        """The lab's state."""
        return states.load(self.name)

    def host(self, name: str) -> Host:
        """One host. The registry's name is `registry`."""
        state = self.state()
        extra = {h.name: h for h in (state.registry, state.switch) if h is not None}
        found = state.hosts.get(name) or extra.get(name)
        if found is None:
            raise LabError(f"no host {name} in lab {self.name} (there are {', '.join(state.hosts)})")
        return found

    def command(self, host: str, argv: Sequence[str]) -> list[str]:
        """The command that runs `argv` inside the host. Run it with `environment()`."""
        return hosts.joined(self.name, self.host(host), argv)

    def environment(self) -> dict[str, str]:
        """Environment for commands inside a host: DOCKER_HOST names its engine."""
        base = base_environment()
        return base | {
            "DOCKER_HOST": f"unix://{engines.SOCKETS[self.state().engine]}",
            "PATH": f"{base['PATH']}:{TOOLS / 'bin'}:{HTTP_TOOLS}:{VENV_BIN}",  # the machine's own programs come first
        }

    def run(self, host: str, *argv: str, timeout_s: float = DEADLINE_S) -> subprocess.CompletedProcess[str]:
        """Run a command inside a host and collect its output."""
        return subprocess.run(
            self.command(host, argv),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            env=self.environment(),
            timeout=timeout_s,
            check=False,
        )

    def socket(self, host: str) -> Path:
        """The host's API socket, usable from the machine."""
        return engines.socket_outside(hosts.host_run(self.name, host), self.state().engine)

    def docker(self, host: str, *args: str, timeout_s: float = DEADLINE_S) -> str:
        """Run the docker CLI against a host and return its output. Raises LabError with the CLI's message."""
        done = subprocess.run(
            [str(program("docker")), "-H", f"unix://{self.socket(host)}", *args],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            env=base_environment(),
            timeout=timeout_s,
            check=False,
        )
        if done.returncode != 0:
            raise LabError(f"docker {' '.join(args)} on {host}: {done.stderr.strip() or done.stdout.strip()}")
        return done.stdout

    def log(self, host: str) -> Path:
        """The log file of the host's engine."""
        return hosts.host_log(self.name, self.host(host).name)

    def wait_ping(self, host: str, *, timeout_s: float = DEADLINE_S) -> None:
        """Until the host's engine answers /_ping; LabError at the deadline or when the engine ended."""
        path = self.socket(host)

        def look() -> bool:
            if ping(path):
                return True
            if not alive(self.host(host).daemon):
                raise LabError(f"the engine of {host} exited:\n{self.log(host).read_text(errors='replace')[-3000:]}")
            return False

        until(look, timeout_s=timeout_s, what=f"the engine of {host} to respond (log: {self.log(host)})")

    # ---- faults ----

    def kill(self, host: str, number: int = signal.SIGKILL) -> None:
        """Send a signal to the host's engine only. After SIGKILL, wait until the process has gone."""
        daemon = self.host(host).daemon
        if daemon is None or not alive(daemon):
            raise LabError(f"the engine of {host} is not running")
        os.kill(daemon.pid, number)
        if number == signal.SIGKILL:
            until(lambda: not alive(daemon), timeout_s=DEADLINE_S, what=f"the engine of {host} to exit")

    def power_off(self, host: str) -> None:
        """Power loss: engine and containers end at once, links and mounts are gone, the disk stays."""
        current = self.host(host)
        hosts.end(self.name, host)

        def off(state: State) -> State:
            gone = msgspec.structs.replace(current, init=None, daemon=None)
            if current.role == "registry":
                return msgspec.structs.replace(state, registry=gone)
            return msgspec.structs.replace(state, hosts=state.hosts | {host: gone})

        self._change(off)

    def shut_down(self, host: str, *, timeout_s: float = DEADLINE_S) -> None:
        """An orderly shutdown: the engine is stopped as by systemd when the host goes down, then the power goes."""
        stopping = (
            f"mkdir -p /run/systemd/system {HOST_BIN} && cd {HOST_BIN} && "
            "printf '#!/bin/sh\\necho stopping; exit 1\\n' >systemctl && chmod +x systemctl"
        )
        hosts.run_in(self.name, self.host(host), ["sh", "-c", stopping])
        self.stop(host, timeout_s=timeout_s)
        self.power_off(host)

    def stop(self, host: str, *, timeout_s: float = DEADLINE_S) -> None:
        """Stop the host's engine in good order (SIGTERM). Containers of shoald run on."""
        daemon = self.host(host).daemon
        if not alive(daemon):
            return
        self.kill(host, signal.SIGTERM)
        until(lambda: not alive(daemon), timeout_s=timeout_s, what=f"the engine of {host} to stop")

    def start(
        self,
        host: str,
        *,
        program: Sequence[str] = (),
        env: dict[str, str] | None = None,
        timeout_s: float = DEADLINE_S,
    ) -> None:
        """Start the host and its engine, whichever is not running; returns when the engine answers, and has resumed its
        role if it is a member of a swarm.

        This also starts a registry that was killed, without waiting for its response. `program` replaces the engine's
        program for this start only; `env` is added to its environment.
        """
        current = self.host(host)
        if alive(current.init) and alive(current.daemon):
            raise LabError(f"the engine of {host} is already running")
        if current.role == "registry":
            self._start_registry(current if alive(current.init) else self._connect_registry_host())
            return
        if not alive(current.init):
            hosts.end(self.name, host)  # cgroups a crash may have left
            self._power_on(host)
        self._start_engine(host, program, env or {})
        self.wait_ping(host, timeout_s=timeout_s)
        if self.state().engine == "shoald":  # dockerd stays pending for as long as its swarm has no leader
            until(lambda: not self._is_rejoining(host), timeout_s=timeout_s, what=f"{host} to rejoin its swarm")

    def provide_wireguard(self, host: str) -> None:
        """Give the host `wg`, and wireguard-go if the kernel has no WireGuard, now and after each power loss."""
        self._set(host, wireguard=True)
        if alive(self.host(host).init):
            wireguard.start(self.name, self.host(host), HOST_BIN)

    def partition(self, left: Sequence[str], right: Sequence[str], *, one_way: bool = False) -> None:
        """Part two groups of hosts (adds to earlier partitions)."""
        for name in (*left, *right):
            self.host(name)
        fresh = network.cuts_between(left, right, one_way=one_way)
        self._cut(lambda state: tuple(sorted({*state.cuts, *fresh})))

    def heal(self, left: Sequence[str] = (), right: Sequence[str] = ()) -> None:
        """Remove network partitions: those between two groups, or all."""
        gone = set(network.cuts_between(left, right)) if left else None
        self._cut(lambda state: () if gone is None else tuple(c for c in state.cuts if c not in gone))

    def apart(self, sites: Sequence[Sequence[str]], distance: Distance | None = None) -> None:
        """Put groups of hosts into sites with this distance between them. Without sites, all hosts are together
        again."""
        known = self.state()
        fresh = places.checked(sites, known.hosts)
        distance = distance or Distance()
        places.lay(self.name, self.host("switch"), len(known.sites), fresh, distance)
        self._change(lambda state: msgspec.structs.replace(state, sites=fresh, distance=distance))
        self._cut(lambda state: state.cuts)

    # ---- inside ----

    def _is_rejoining(self, host: str) -> bool:
        """The API responds before the node's manager and agent run. Their start needs no other node."""
        try:
            return ask(self.socket(host), "GET", "/_ping").headers.get("swarm") == "pending"
        except OSError, HTTPException:
            return alive(self.host(host).daemon)

    def _known(self) -> dict[str, str]:
        state = self.state()
        return {h.name: h.address for h in state.hosts.values()} | {"registry": network.REGISTRY}

    def _power_on_switch(self) -> None:
        init = hosts.spawn(self.name, "switch", known={})
        switch = Host(name="switch", role="switch", address=network.GATEWAY, init=init)
        self._change(lambda state: msgspec.structs.replace(state, switch=switch))
        network.make_switch(self.name, switch)

    def _connect_registry_host(self) -> Host:
        init = hosts.spawn(self.name, "registry", known=self._known())
        registry = Host(name="registry", role="registry", address=network.REGISTRY, init=init)
        network.plug(self.name, self.host("switch"), registry)
        return registry

    def _power_on_registry(self) -> None:
        registry = self._connect_registry_host()
        (hosts.host_lib(self.name, "registry") / "config.yml").write_text(REGISTRY_CONFIG)
        self._start_registry(registry)
        seed = [sys.executable, "-I", str(ROOT / "lab" / "image.py"), engines.MIRROR]
        hosts.run_in(self.name, registry, seed)

    def _start_registry(self, registry: Host) -> None:
        argv = [str(program("docker-registry")), "serve", "/var/lib/config.yml"]
        running = msgspec.structs.replace(registry, daemon=hosts.start_in(self.name, registry, argv))
        self._change(lambda state: msgspec.structs.replace(state, registry=running))

    def _power_on(self, name: str) -> None:
        init = hosts.spawn(self.name, name, known=self._known(), unprivileged=self.host(name).unprivileged)
        self._set(name, init=init, daemon=None)
        bridge = places.bridge_of(name, self.state().sites)
        network.plug(self.name, self.host("switch"), self.host(name), bridge)
        if self.host(name).wireguard:
            wireguard.start(self.name, self.host(name), HOST_BIN)

    def _start_engine(self, name: str, program: Sequence[str] = (), env: dict[str, str] | None = None) -> None:
        state = self.state()
        launch = engines.launch(state.engine, state.daemon_args, mirror=state.registry is not None)
        argv = [*program, *launch.argv[1:]] if program else [*launch.argv]
        if env:  # set only inside the host, so that a preloaded library has no effect on the machine itself
            argv = ["env", *(f"{key}={value}" for key, value in env.items()), *argv]
        path = {"PATH": f"{HOST_BIN}:{HTTP_TOOLS}:{(base_environment() | launch.env)['PATH']}"}
        self._set(name, daemon=hosts.start_in(self.name, self.host(name), argv, env=launch.env | path))

    def _set(self, name: str, **fields: Process | bool | None) -> None:
        def changed(state: State) -> State:
            host = msgspec.structs.replace(state.hosts[name], **fields)
            return msgspec.structs.replace(state, hosts=state.hosts | {name: host})

        self._change(changed)

    def _cut(self, change: Callable[[State], tuple[states.Cut, ...]]) -> None:
        state = self._change(lambda s: msgspec.structs.replace(s, cuts=change(s)))
        network.apply_cuts(self.name, self.host("switch"), state.cuts, self._known() if state.sites else None)

    def _change(self, change: Callable[[State], State]) -> State:
        """Read, change and write the state file with no other lab command between."""
        with (run_dir(self.name) / "lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            state = change(self.state())
            states.save(state)
            return state


@contextlib.contextmanager
def running(
    name: str,
    *,
    managers: int = 1,
    workers: int = 0,
    engine: Engine = "shoald",
    registry: bool = True,
    daemon_args: Sequence[str] = (),
    timeout_s: float = DEADLINE_S,
    unprivileged: bool = False,
    behind_nat: Sequence[str] = (),
) -> Iterator[Lab]:
    """Run a lab without a swarm for the time of a `with` block. A lab of the same name is removed before."""
    lab = Lab(name)
    lab.down()
    lab.up(
        managers=managers,
        workers=workers,
        engine=engine,
        registry=registry,
        daemon_args=daemon_args,
        timeout_s=timeout_s,
        unprivileged=unprivileged,
        behind_nat=behind_nat,
    )
    try:
        yield lab
    finally:
        lab.down()


def ping(path: Path) -> bool:
    """Whether an engine answers GET /_ping with 200 on this unix socket."""
    import socket

    try:
        with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as link:
            link.settimeout(2.0)
            link.connect(str(path))
            link.sendall(b"GET /_ping HTTP/1.1\r\nHost: lab\r\nConnection: close\r\n\r\n")
            return link.recv(64).split(b" ")[1:2] == [b"200"]
    except OSError:
        return False


def _remove_tree(path: Path) -> None:
    """Remove a directory tree. Retries for a moment, because the mounts of a killed host disappear a little later."""
    deadline = time.monotonic() + 10
    while path.exists():
        # Unlike shutil.rmtree, rm removes a tree of any depth, which a container can leave.
        removal = subprocess.run(
            ["rm", "-rf", "--", path], capture_output=True, text=True, errors="replace", check=False
        )
        if removal.returncode:
            if time.monotonic() > deadline:
                raise LabError(f"{path} cannot be removed: {removal.stderr[-500:].strip()}")
            time.sleep(0.05)
