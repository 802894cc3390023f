"""The runtime: creates containers and execs under monitors, finds them again, and removes their remains.

State of a container lives in `<exec-root>/m/<short id>/` (its monitor's socket, pid and log of the OCI runtime), of an
exec in `<exec-root>/x/<container>.<exec>/`; crun's own below `<exec-root>/crun/`. A container is known while any of
these exist. Ids are shortened because a unix socket's path ends at 107 bytes.
"""

import asyncio
import contextlib
import json
import logging
import os
import secrets
import shutil
import signal
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import msgspec

from api.errors import Conflict, Internal, InvalidArgument, NotFound, Unavailable
from base import faultpoint, smallfiles, taskhealth
from base.clock import Clock, SystemClock
from base.supervise import OnFailure, TaskOwner, run_alongside, to_its_end
from worker.engine.interfaces import CheckLimits, CheckResult, ContainerPlan, Exit, Process, ProcessIO
from worker.engine.runtime import freezer, mountcheck, scopes
from worker.engine.runtime.bpf_cache import BpfCache
from worker.engine.runtime.cgroupwarmup import CgroupWarmup
from worker.engine.runtime.checks import CheckClient
from worker.engine.runtime.crun import Crun
from worker.engine.runtime.errors import to_docker_error
from worker.engine.runtime.mounthook import MountHook
from worker.engine.runtime.process import EndedProcess, MonitoredProcess, connect, read_exit
from worker.engine.runtime.zygote_link import ZygoteLink
from worker.engine.syscalls import attach

log = logging.getLogger(__name__)

SILENT_MONITOR_S = 20.0
ADOPT_S = 3.0
"""The daemon's start waits so long for a monitor whose process runs."""
MAX_SOCKET_PATH = 107
SHORT = 12
LEAVE_SECONDS = 30.0
"""A monitor leaves within this time after its process's end."""
TAKE_BACK_SECONDS = 10.0
"""A creation that is called off has this time to end by itself. It may hang, as on a mount of a server that is away."""
LOST_CODE = 255
"""The exit code for a dead monitor, whose true exit code is lost."""


def check_exec_root(path: Path) -> None:
    """Raises InvalidArgument if the sockets below it would have too long paths."""
    if len(os.fsencode(path / "x" / ("x" * (2 * SHORT + 1)) / "console")) > MAX_SOCKET_PATH:
        raise InvalidArgument(f"exec-root: {path} is too long a path for unix sockets")


class MonitorRuntime:
    """`interfaces.Runtime` over crun and our own monitors."""

    def __init__(
        self,
        exec_root: Path,
        *,
        binary: str = "crun",
        arguments: Sequence[str] = (),
        clock: Clock | None = None,
        always_scope: bool = False,
    ) -> None:
        """`always_scope`: see `scopes.choose_cgroup`."""
        self._monitors = exec_root / "m"
        self._execs = exec_root / "x"
        self._seccomp = exec_root / "seccomp"
        self._crun = Crun(binary, exec_root / "crun", arguments)
        self._clock = clock or SystemClock()
        self._zygote = ZygoteLink(binary, exec_root / "warmup", self._move_zygote_to_scope)
        self._checks = CheckClient(self._zygote)
        self._systemd = scopes.is_systemd_running()
        self._always_scope = always_scope
        self._shared_scope = False
        """The zygote is in `scopes.SHARED`."""
        self._owner = TaskOwner("runtime")
        self._grace = CgroupWarmup()
        self._running: dict[str, MonitoredProcess] = {}
        self._cgroups: dict[int, str] = {}
        """Of running containers, by the pid of the main process."""
        self._exec_processes: dict[Path, MonitoredProcess] = {}
        self._bpf: BpfCache | None = None
        self._attaches_mounts = False

    async def open(self) -> None:
        """Make the directories and start the zygote.

        Raises:
            InvalidArgument: the exec root's path is too long for unix sockets.
            Internal: the OCI runtime can't be run.
        """
        check_exec_root(self._execs.parent)
        for directory in (self._monitors, self._execs, self._crun.root, self._seccomp):
            directory.mkdir(parents=True, exist_ok=True)
            directory.chmod(0o700)
        self._bpf = BpfCache(self._seccomp, await self._crun.version())
        # Other runtimes make all mounts themselves: one with its own kernel has no mount namespace on this host.
        self._attaches_mounts = self._crun.is_crun and attach.is_supported()
        if self._crun.is_crun and not self._attaches_mounts:
            log.warning("the new mount API is not available, so crun makes all mounts, and they are checked afterwards")
        await self._zygote.start()
        await self._owner.close()  # of an earlier `open`
        self._owner = TaskOwner("runtime")
        self._owner.supervise(self._watch_monitors, name="monitors", on_failure=OnFailure.RESTART)

    async def _watch_monitors(self) -> None:
        """Only its monitor reports the end of a container, so one that hangs would keep a dead container running."""
        suspects: set[tuple[str, int]] = set()
        while True:
            await asyncio.sleep(SILENT_MONITOR_S)
            for silent in (process for process in self._running.values() if process.silent and not process.ended):
                _report_silence(silent)
            unresponsive = {
                (key, pid) for key, process in self._running.items() if (pid := process.unresponsive_monitor()) > 1
            }
            for container_id, pid in unresponsive & suspects:
                log.error("killing a monitor that does not notice its container's end container=%s", container_id[:12])
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
            suspects = unresponsive

    async def _move_zygote_to_scope(self, pid: int) -> None:
        self._shared_scope = False
        if self._systemd and scopes.has_cgroup_v2():
            try:
                await scopes.enter(scopes.SHARED, pid)
                self._shared_scope = True
            except Internal as error:
                log.warning("containers get cgroups that systemd does not know error=%s", error.message)

    async def close(self) -> None:
        """Let go of all containers, which run on."""
        for process in [*self._running.values(), *self._exec_processes.values()]:
            process.close()
        await self._owner.close()
        self._grace.close()
        self._checks.close()
        await self._zygote.close()

    def has(self, container_id: str) -> bool:
        """Whether the container belongs to this runtime."""
        return bool(self._monitor_directories(container_id)) or (self._crun.root / container_id).exists()

    def _monitor_directories(self, container_id: str) -> list[Path]:
        """All that exist of the container's monitor and of its execs' monitors."""
        own, prefix = self._monitor_directory(container_id), f"{container_id[:SHORT]}."
        execs = [self._execs / name for name in os.listdir(self._execs) if name.startswith(prefix)]
        return [own, *execs] if own.exists() else execs

    # --- life ----------------------------------------------------------------------------------------------------

    def expect(self) -> None:
        self._owner.spawn(self._grace.run(), name="grace period")

    def looks_for_links(self) -> bool:
        """See `interfaces.Runtime`. crun doesn't."""
        return not self._crun.known_release

    async def create(self, plan: ContainerPlan) -> Process:
        """A creation that is called off ends first, and is deleted then. A `crun delete` beside `crun create` would
        take away half of the state, and leave the process."""
        try:
            async with run_alongside(self._create(plan)) as creating:
                try:
                    return await asyncio.shield(creating)
                except asyncio.CancelledError:
                    await asyncio.wait([creating], timeout=TAKE_BACK_SECONDS)
                    raise
        except asyncio.CancelledError:
            if creating.done() and not creating.cancelled() and creating.exception() is None:
                await to_its_end(self._undo_create(plan.id))
            raise

    async def _undo_create(self, container_id: str) -> None:
        try:
            await self.delete(container_id)
        except (Internal, OSError) as error:
            log.error("a creation is not taken back container=%s error=%s", container_id[:SHORT], error)

    async def _create(self, plan: ContainerPlan) -> Process:
        if plan.id in self._running and not self._running[plan.id].ended:
            raise Conflict(f"container {plan.id} exists already")
        if plan.id in self._running or self.has(plan.id):
            await self.delete(plan.id)
        cgroup, scope = plan.spec.get("linux", {}).get("cgroupsPath", ""), None
        if self._systemd:
            await self._zygote.start()
            cgroup, scope = scopes.choose_cgroup(cgroup, shared=self._shared_scope, always_scope=self._always_scope)
        directory = self._monitor_directory(plan.id)
        directory.mkdir(mode=0o700)
        faultpoint.reach("monitor.directory")
        try:
            smallfiles.write(f"{directory}/id", plan.id)
            smallfiles.write(f"{directory}/cgroup", cgroup)
            plan.exit_file.unlink(missing_ok=True)
            assert self._bpf is not None, "the runtime is not open"
            spec = self._crun.adapt_spec(plan.spec)
            if cgroup:
                spec["linux"] = spec["linux"] | {"cgroupsPath": cgroup}
            key = self._bpf.apply(spec)
            hook = MountHook(directory, plan.spec) if self._attaches_mounts else None
            if hook is not None:
                spec = hook.add_to(spec)
            smallfiles.write(f"{plan.bundle}/config.json", msgspec.json.encode(spec))
            crun = self._crun
            # The fast path, which `state` enables, replaces the two calls of the OCI runtime that run these hooks.
            has_late_hooks = not {"poststart", "poststop"}.isdisjoint(spec.get("hooks", {}))
            state = "" if has_late_hooks else crun.state_directory(plan.id)
            async with contextlib.nullcontext() if hook is None else hook.serve():
                process = await self._fork_monitor(
                    directory,
                    plan.io,
                    plan.exit_file,
                    create=crun.argv_create(plan.id, plan.bundle, directory, tty=plan.io.tty),
                    start=crun.argv_start(plan.id, directory),
                    cleanup=crun.argv_delete(plan.id),
                    state=state,
                    cgroup=cgroup,
                    scope=scope,
                    oom_score_adj=plan.spec["process"].get("oomScoreAdj"),
                )
                faultpoint.reach("monitor.forked")
                message = await process.ready()
            if message:
                await process.wait_for_monitor_exit()
                if hook is not None:
                    raise hook.explain_failure(message)
                raise to_docker_error("create", message, plan.spec["process"])
        except BaseException:
            await asyncio.shield(self._remove_leftovers(plan.id))
            raise
        if key:
            await asyncio.to_thread(self._bpf.store_optimized, key, crun.root / plan.id / "seccomp.bpf")
        self._running[plan.id] = process
        self._cgroups[process.pid] = cgroup
        faultpoint.reach("monitor.created")
        if crun.is_crun and hook is None:
            try:
                await mountcheck.check(plan.spec, process.pid)
            except BaseException:
                await to_its_end(self._undo_create(plan.id))
                raise
        return process

    async def start(self, container_id: str) -> None:
        faultpoint.reach("monitor.starting")
        message = await self._get_process(container_id).start()
        faultpoint.reach("monitor.started")
        if message:
            spec = {"args": [container_id]}
            raise to_docker_error("start", message, spec)

    async def adopt(self, container_id: str, io: ProcessIO, exit_file: Path) -> Process | None:
        directory = self._monitor_directory(container_id)
        try:
            process = await connect(directory, exit_file, self._make_loss_handler(container_id))
        except OSError:
            return await self._adopt_ended(container_id, directory, exit_file)
        message = await _wait_until_ready(process)
        if message and not process.ended:
            # The monitor went meanwhile, and has left its exit file; or the monitor was killed.
            return await self._adopt_ended(container_id, directory, exit_file)
        self._running[container_id] = process
        self._cgroups[process.pid] = _cgroup_of(process)
        return process

    async def _adopt_ended(self, container_id: str, directory: Path, exit_file: Path) -> Process | None:
        pid = _read_pid(directory)
        exit_record = read_exit(exit_file)
        if exit_record is not None:
            return EndedProcess(pid, exit_record)
        if not directory.exists() and container_id not in self._crun.known_ids():
            return None
        # The monitor died before its process: without stdio and exit code the process is of no use.
        await self._remove_leftovers(container_id)
        return EndedProcess(pid, self._lost_exit())

    async def delete(self, container_id: str) -> None:
        process = self._running.pop(container_id, None) or await self._find_live_monitor(container_id)
        if process is not None:
            if self.cgroup(process.pid) == _cgroup_of(process):  # else another container has this pid by now
                self._cgroups.pop(process.pid, None)
            if not process.ended:
                try:
                    await self._kill(process, signal.SIGKILL)
                except NotFound:
                    pass  # the process has just ended
            try:
                async with asyncio.timeout(LEAVE_SECONDS):
                    await process.wait_for_monitor_exit()
            except TimeoutError:
                raise Internal(f"the monitor of {container_id} does not leave") from None
        await self._remove_leftovers(container_id)

    async def _find_live_monitor(self, container_id: str) -> MonitoredProcess | None:
        """The live monitor of a container not adopted yet."""
        try:
            process = await connect(
                self._monitor_directory(container_id), Path("/nonexistent"), self._make_loss_handler(container_id)
            )
        except OSError:
            return None
        await _wait_until_ready(process)
        return process

    async def _remove_leftovers(self, container_id: str) -> None:
        """Remove all traces of the container."""
        await self._crun.delete(container_id)
        cgroup = _read_or_empty(self._monitor_directory(container_id) / "cgroup")
        freezer.remove_stray_directory(cgroup)
        scopes.remove_v1_directories(cgroup)
        for directory in self._monitor_directories(container_id):
            self._exec_processes.pop(directory, None)
            _remove_monitor_directory(directory)

    async def exec(self, container_id: str, exec_id: str, process: dict[str, Any], io: ProcessIO) -> Process:
        self._get_process(container_id)
        directory = self._exec_directory(container_id, exec_id)
        try:
            directory.mkdir(mode=0o700)
        except FileExistsError:
            raise Conflict(f"exec {exec_id} exists already") from None
        try:
            smallfiles.write(f"{directory}/process.json", msgspec.json.encode(process))
            created = await self._fork_monitor(
                directory,
                io,
                directory / "exit",
                create=self._crun.argv_exec(container_id, directory, tty=io.tty),
                oom_score_adj=process.get("oomScoreAdj"),
            )
            message = await created.ready()
            if message:
                await created.wait_for_monitor_exit()
                raise to_docker_error("exec", message, process)
        except BaseException:
            _remove_monitor_directory(directory)
            raise
        self._exec_processes[directory] = created
        if not io.keep_exit:
            self._owner.spawn(self._forget_exec(directory, created), name=f"exec {exec_id[:SHORT]}")
        return created

    async def run_check(self, container_id: str, process: dict[str, Any], limits: CheckLimits) -> CheckResult:
        self._get_process(container_id)
        directory = self._exec_directory(container_id, secrets.token_hex(SHORT // 2))
        try:
            directory.mkdir(mode=0o700)
            smallfiles.write(f"{directory}/process.json", msgspec.json.encode(process))
            request = msgspec.structs.asdict(limits) | {
                "argv": self._crun.argv_exec(container_id, directory, tty=False),
                "directory": str(directory),
                "oom_score_adj": process.get("oomScoreAdj"),
            }
            response = await self._checks.run(request)
        except OSError as error:
            raise Internal(f"failed to start the health check: {error}") from error
        finally:
            _remove_monitor_directory(directory)
        if response["error"]:
            raise to_docker_error("exec", response["error"], process)
        return CheckResult(response["code"], bytes.fromhex(response["output"]))

    async def adopt_exec(self, container_id: str, exec_id: str) -> Process | None:
        directory = self._exec_directory(container_id, exec_id)
        exit_file = directory / "exit"
        try:
            process = await connect(directory, exit_file, self._exec_lost)
            if not await _wait_until_ready(process) or process.ended:
                self._exec_processes[directory] = process
                return process
        except OSError:
            pass  # the process has ended
        exit_record = read_exit(exit_file)
        if exit_record is None:
            return EndedProcess(0, self._lost_exit()) if directory.exists() else None
        return EndedProcess(_read_pid(directory), exit_record)

    async def forget_exec(self, container_id: str, exec_id: str) -> None:
        directory = self._exec_directory(container_id, exec_id)
        process = self._exec_processes.get(directory)
        if process is not None:
            await self._forget_exec(directory, process)
        else:
            _remove_monitor_directory(directory)

    async def _forget_exec(self, directory: Path, process: MonitoredProcess) -> None:
        await process.wait_for_monitor_exit()
        self._exec_processes.pop(directory, None)
        _remove_monitor_directory(directory)

    async def _fork_monitor(
        self,
        directory: Path,
        io: ProcessIO,
        exit_file: Path,
        *,
        create: list[str],
        start: list[str] | None = None,
        cleanup: list[str] | None = None,
        state: str = "",
        cgroup: str = "",
        scope: scopes.Scope | None = None,
        oom_score_adj: int | None = None,
    ) -> MonitoredProcess:
        plan = {
            "directory": str(directory),
            "create": create,
            "start": start,
            "cleanup": cleanup,
            "state": state,
            "cgroup": cgroup,
            "oom_score_adj": oom_score_adj,
            "tty": io.tty,
            "stdin": io.stdin,
            "owner": io.owner,
            # An exec's input ends with its client: nobody else can attach to the exec.
            "stdin_once": io.stdin_once or start is None,
            "log_path": str(io.log_path) if io.log_path else None,
            "log_max_bytes": io.log_max_bytes,
            "log_max_files": io.log_max_files,
            "exit_file": str(exit_file),
            # An exec's output is kept until its client can attach.
            "await_attach": start is None and not io.detached,
            "await_create": scope is not None,
            "fence": msgspec.to_builtins(io.fence),
        }
        control = await self._zygote.fork_monitor(plan)
        container_id = "" if start is None else start[-1]
        on_lost = self._make_loss_handler(container_id) if container_id else self._exec_lost
        process = await connect(directory, exit_file, on_lost, control)
        if plan["await_attach"]:
            try:
                await process.attach_first()
            except (OSError, Conflict) as error:
                process.close()
                raise Internal(f"the monitor failed: {_read_crash_message(directory)}") from error
        if scope is not None:
            try:
                await scopes.enter(scope, await process.monitor_pid())
            except BaseException:
                process.close()  # the monitor ends
                raise
            process.create()
        return process

    # --- dead monitors -------------------------------------------------------------------------------------------

    def _make_loss_handler(self, container_id: str) -> Any:
        def on_lost(process: MonitoredProcess) -> None:
            self._owner.spawn(self._clean_up_lost(container_id, process), name=f"bury {container_id[:SHORT]}")

        return on_lost

    async def _clean_up_lost(self, container_id: str, process: MonitoredProcess) -> None:
        log.error(
            "monitor died, ending its container container=%s trace=%s",
            container_id,
            _read_crash_message(process.directory),
        )
        try:
            await self._crun.delete(container_id)
        finally:
            process.report_lost_exit(self._lost_exit())

    def _exec_lost(self, process: MonitoredProcess) -> None:
        log.error(
            "monitor of an exec died directory=%s trace=%s", process.directory, _read_crash_message(process.directory)
        )
        try:
            process.kill(signal.SIGKILL)
        except NotFound:
            pass  # the process ended, too
        process.report_lost_exit(self._lost_exit())

    def _lost_exit(self) -> Exit:
        return Exit(code=LOST_CODE, at_ns=self._clock.now_ns(), error="the container's monitor died")

    # --- running containers --------------------------------------------------------------------------------------

    async def kill(self, container_id: str, signal: int) -> None:
        await self._kill(self._get_process(container_id), signal)

    async def _kill(self, process: MonitoredProcess, number: int) -> None:
        process.kill(number)
        if number == signal.SIGKILL:
            await _thaw(process)  # cgroup v1: a frozen process does not even die

    async def pause(self, container_id: str) -> None:
        await freezer.freeze(_cgroup_of(self._get_process(container_id)), frozen=True)

    async def resume(self, container_id: str) -> None:
        if process := self._running.get(container_id):  # a signal that came during the pause may have ended it
            await _thaw(process)

    async def pids(self, container_id: str) -> list[int]:
        return freezer.list_processes(_cgroup_of(self._get_process(container_id)))

    def cgroup(self, pid: int) -> str:
        return self._cgroups.get(pid, "") if pid else ""

    async def update(self, container_id: str, resources: dict[str, Any]) -> None:
        file = self._get_process(container_id).directory / "resources.json"
        file.write_text(json.dumps(resources))
        await self._crun.update(container_id, file)

    async def known_ids(self) -> list[str]:
        ids = set(self._crun.known_ids())
        for directory in self._monitors.iterdir():
            container_id = _read_or_empty(directory / "id")
            # An empty directory, because the daemon was killed: the short id is enough to delete it.
            ids.add(container_id if container_id.startswith(directory.name) else directory.name)
        return sorted(ids)

    # --- small things --------------------------------------------------------------------------------------------

    def _get_process(self, container_id: str) -> MonitoredProcess:
        process = self._running.get(container_id)
        if process is None or process.ended:
            raise NotFound(f"container {container_id} is not running")
        return process

    def _monitor_directory(self, container_id: str) -> Path:
        assert container_id, "without an id this is the directory of all"
        return self._monitors / container_id[:SHORT]

    def _exec_directory(self, container_id: str, exec_id: str) -> Path:
        return self._execs / f"{container_id[:SHORT]}.{exec_id[:SHORT]}"


def _remove_monitor_directory(directory: Path) -> None:
    """A monitor's directory has only files, as a rule: `rmtree` takes ten times as long for them."""
    try:
        for name in os.listdir(directory):
            os.unlink(f"{directory}/{name}")
        os.rmdir(directory)
    except OSError:
        shutil.rmtree(directory, ignore_errors=True)


def _read_or_empty(file: Path) -> str:
    try:
        return smallfiles.read(str(file))
    except OSError:
        return ""


async def _thaw(process: MonitoredProcess) -> None:
    """Let a process run on after a pause, or end."""
    with contextlib.suppress(NotFound):  # it has ended
        await freezer.freeze(_cgroup_of(process), frozen=False)


def _cgroup_of(process: MonitoredProcess) -> str:
    return _read_or_empty(process.directory / "cgroup")


def _read_pid(directory: Path) -> int:
    return int(_read_or_empty(directory / "pid") or 0)


def _read_crash_message(directory: Path) -> str:
    return _read_or_empty(directory / "monitor.err") or "none (it was killed)"


async def _wait_until_ready(process: MonitoredProcess) -> str:
    """`process.ready()` for a monitor that may hang. A running process is adopted without its monitor's response; a
    silent monitor without a process is killed."""
    for limit_s in (ADOPT_S, SILENT_MONITOR_S):
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(limit_s):
                return await process.ready()
        if process.adopt_silently(_read_pid(process.directory)):
            _report_silence(process)
            return ""
    log.error("killing a monitor that does not respond and has no process directory=%s", process.directory)
    if pid := process.peer_pid():
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
    process.close()
    return "its monitor does not respond"


def _report_silence(process: MonitoredProcess) -> None:
    name = process.directory.name
    error = Unavailable(f"the monitor of container {name} does not respond, so its output waits. Restart the container")
    taskhealth.report_failure("runtime/monitor", error)
