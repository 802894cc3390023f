"""Other processes in running containers (v1.24 "Exec Create" to "Exec Inspect").

An exec is created first and started once, and ends with its container. Each change is written down (`execfiles`) before
clients hear of the change, so a restarted daemon finds every exec, running or ended.
"""

import asyncio
import logging
from collections.abc import Collection
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import replace

from api.errors import Conflict, Forbidden, Internal, InvalidArgument, NotFound, ShoalError
from api.types.exec import ExecBody, ExecInspect, ExecResponse, ProcessConfig
from base.ids import hex_id, with_prefix
from base.supervise import OnFailure
from worker.engine.containers.config.config import as_list, check_console_size, merge_env
from worker.engine.containers.config.detach import parse_keys
from worker.engine.containers.config.security import apparmor_profile, check_security
from worker.engine.containers.deps import Deps
from worker.engine.containers.lifecycle import execkill, namespaces, secretenv
from worker.engine.containers.lifecycle.execfiles import ExecRecord, ExecRecords
from worker.engine.containers.lifecycle.oci import chosen_capabilities, process_env
from worker.engine.containers.lifecycle.start import exit_code_of
from worker.engine.containers.lifecycle.streamcopy import Connection, EndReason, Wiring, pump
from worker.engine.containers.rootfs.inroot import is_missing, read_text
from worker.engine.containers.states import Status, not_running_error
from worker.engine.containers.store import Container
from worker.engine.files import pathcalls
from worker.engine.files.root import Root
from worker.engine.interfaces import STDOUT, CheckLimits, CheckResult, Process, ProcessIO, Stream
from worker.engine.runtime import apparmor, capabilities, errors, users
from worker.engine.runtime.spec import ProcessSettings, Rlimit, build_process

log = logging.getLogger(__name__)

_USER_FILE_MOUNTS = ("/etc", "/etc/passwd", "/etc/group")

LOST_CODE = 255
"""Reported as exit code if the true exit code is lost."""
FINISHED_KEPT = 64
"""Number of ended execs kept for inspection, per container."""


class Exec(msgspec.Struct):
    """An exec of a container."""

    id: str
    container: Container
    body: ExecBody
    command: list[str]
    started: bool = False
    process: Process | None = None
    running: bool = False
    """From the accepted start on, also while the process is being launched."""
    launched: asyncio.Event = msgspec.field(default_factory=asyncio.Event)
    """Set when the launch is over, with or without a process."""
    exit_code: int | None = None
    pid: int = 0
    certificate: str = ""

    def record(self) -> ExecRecord:
        return ExecRecord(
            id=self.id,
            container_id=self.container.id,
            body=self.body,
            command=self.command,
            started=self.started,
            exit_code=self.exit_code,
            pid=self.pid,
            certificate=self.certificate,
        )


class ExecSession:
    """The client of an exec before its start: `run` the session on the client's connection, or `close` it.

    The command starts once the connection is taken over, as with dockerd. Some clients lose output sent in one piece
    with the head of the response. A command that fails to start is reported in the stream: clients wait for a
    connection and read the exit code afterwards, as with any other command.
    """

    def __init__(self, execs: Execs, item: Exec, wiring: Wiring, refusal: ShoalError | None = None) -> None:
        """`refusal`: another client has started the exec, and this one gets only the error."""
        self._refusal = refusal
        self._execs = execs
        self._item = item
        self._wiring = wiring

    @property
    def framed(self) -> bool:
        """Each piece of output has a head."""
        return self._wiring.framed

    async def run(self, connection: Connection) -> None:
        """Serve the client until the process ends, the client leaves or detaches. Closes the connection."""
        try:
            try:
                if self._refusal is not None:
                    raise self._refusal
                stream = await self._execs.launch(self._item, attached=True)
            except ShoalError as error:
                text = f"{error.message}\r\n".encode()
                await connection.write(self._wiring.encode_output(STDOUT, text))
            else:
                assert stream is not None
                await self._relay_streams(stream, connection)
            await connection.write_eof()
        except ConnectionResetError:
            pass
        finally:
            await connection.close()

    async def _relay_streams(self, stream: Stream, connection: Connection) -> None:
        over = await pump(stream, connection, self._wiring)
        if over is EndReason.DETACHED:
            self._execs.publish(self._item, "exec_detach")
        elif over is EndReason.ENDED:
            await self._execs.wait_for_exit_code(self._item)

    async def close(self) -> None:
        """Leave without having run."""
        if self._refusal is None:
            self._item.started = self._item.running = False
            self._item.launched.set()


class Execs:
    """All execs of this daemon."""

    def __init__(self, deps: Deps) -> None:
        self._deps = deps
        self._records = ExecRecords(deps.layout.execs)
        self._execs: dict[str, Exec] = {}
        self._revoked: set[str] = set()
        """Certificates. Another manager may accept one for some seconds more."""

    async def restore(self) -> None:
        """After a restart of the daemon, before ended containers are swept: watch running execs again, and read the
        exit codes of ended execs."""
        orphans = []
        for record in await self._deps.disk.run(self._records.load):
            container = self._deps.store.find(record.container_id)
            if container is None:
                orphans.append(record.id)
                continue
            item = Exec(record.id, container, record.body, record.command, record.started)
            item.exit_code, item.pid, item.certificate = record.exit_code, record.pid, record.certificate
            self._execs[item.id] = item
            if item.exit_code is None:
                container.execs.add(item.id)
                if item.started:
                    await self._adopt_running_exec(item)
            else:  # the daemon may have crashed between saving the exit code and cleaning up
                await self._deps.runtime.forget_exec(container.id, item.id)
        await self._deps.disk.run(self._records.remove, orphans)

    async def _adopt_running_exec(self, item: Exec) -> None:
        try:
            process = await self._deps.runtime.adopt_exec(item.container.id, item.id)
        except (ShoalError, OSError) as error:
            log.error("exec can't be adopted exec=%s error=%s", item.id[:12], error)
            process = None
        if process is None:  # the process never started, or left no trace
            await self._on_exit(item, LOST_CODE)
            return
        item.process, item.running = process, True
        item.pid = item.pid or process.pid
        self._deps.owner.supervise(
            partial(self._watch_for_exit, item, process), name=f"exec {item.id[:12]}", on_failure=OnFailure.RESTART
        )

    async def _save(self, item: Exec) -> None:
        """Raises Internal."""
        try:
            await self._deps.disk.run(self._records.save, item.record())
        except OSError as error:
            raise Internal(f"exec {item.id}: {error}") from error

    async def create(self, ref: str, body: ExecBody, *, certificate: str = "") -> ExecResponse:
        """Prepare an exec; nothing runs yet.

        Raises Conflict if the container does not run or is paused, InvalidArgument for a user whom it does not know.
        """
        command = as_list(body.cmd)
        if not command or not command[0]:
            raise InvalidArgument("No exec command specified")
        container = self._deps.store.get(ref)
        await _wait_until_thawed(container)
        _check_running(container, ref)
        parse_keys(body.detach_keys)
        check_console_size(body.console_size)
        if body.user:  # an unknown user is an error of the request, not of the command
            await self._resolve_identity(container, body.user)
        item = Exec(hex_id(), container, body, command, certificate=certificate)
        await self._save(item)
        self._execs[item.id] = item
        container.execs.add(item.id)
        await self._forget_old(container)
        self._deps.runtime.expect()
        self.publish(item, f"exec_create: {_event_text(command)}")
        return ExecResponse(id=item.id)

    def get(self, exec_id: str) -> Exec:
        """By id or unique prefix. Raises NotFound."""
        instance = self._execs.get(exec_id)
        if instance is None:
            matches = with_prefix(exec_id, self._execs)
            instance = self._execs[matches[0]] if len(matches) == 1 else None
        if instance is None:
            raise NotFound(f"No such exec instance: {exec_id}")
        return instance

    async def start(
        self, exec_id: str, *, detach: bool, tty: bool, console_size: list[int] | None = None
    ) -> ExecSession | None:
        """Start an exec. Without `detach`, the client's session starts the command.

        Raises Conflict if the container does not run or is paused. With `detach`, also raises the error of a failed or
        repeated start. `tty` means raw output for this client; `create` settled whether the
        command has a terminal.
        """
        item = self.get(exec_id)
        await _wait_until_thawed(item.container)
        _check_running(item.container, item.container.id)
        if item.started:
            state = "is already running" if item.running else "has already run"
            refusal = Conflict(f"Error: Exec command {item.id} {state}")
            if detach:
                raise refusal
            return ExecSession(self, item, _wiring_of(item.body, tty=tty), refusal)
        check_console_size(console_size)
        # Clients inspect the exec as soon as they have the response, and take one that is not running for a success.
        item.started = item.running = True
        item.launched.clear()
        body = item.body = msgspec.structs.replace(item.body, console_size=console_size or item.body.console_size)
        if detach or not (body.attach_stdin or body.attach_stdout or body.attach_stderr):
            await self.launch(item, attached=False)
            return None
        return ExecSession(self, item, _wiring_of(body, tty=tty))

    async def launch(self, item: Exec, *, attached: bool) -> Stream | None:
        """Run the command. Raises the error of a failed start, after keeping the exit code for this error."""
        try:
            return await self._launch(item, attached=attached)
        finally:
            if item.process is None and item.exit_code is None:  # cancelled, or an unexpected error
                item.exit_code, item.running = LOST_CODE, False
                item.container.execs.discard(item.id)
            item.launched.set()

    async def _launch(self, item: Exec, *, attached: bool) -> Stream | None:
        body = item.body
        io = ProcessIO(tty=body.tty, stdin=attached and body.attach_stdin, stdin_once=True, detached=not attached)
        io = replace(io, keep_exit=True, owner=self._deps.remap_of(item.container.record).ids.root)
        try:
            if item.certificate in self._revoked:
                raise Forbidden("the client certificate has been revoked")
            settings = await self._process_settings(item)
            await self._save(item)
            self.publish(
                item, f"exec_start: {_event_text(item.command)}"
            )  # as with dockerd, also if the command can't start
            container, spec = item.container, build_process(settings, self._deps.host)
            await _wait_until_thawed(container)
            container.launching_execs += 1
            try:
                running = await self._deps.runtime.exec(container.id, item.id, spec, io)
            except InvalidArgument:
                await _check_working_directory(container, spec)
                raise
            finally:
                container.launching_execs -= 1
        except NotFound as error:  # the container has just ended
            await self._record_launch_failure(item, error)
            raise not_running_error(item.container.id) from error
        except ShoalError as error:
            await self._record_launch_failure(item, error)
            raise
        except OSError as error:  # no open files are left, or the like
            failure = Internal(f"exec failed: {error}")
            await self._record_launch_failure(item, failure)
            raise failure from error
        item.process, item.pid = running, running.pid
        stream = await running.attach() if attached else None
        self._deps.owner.supervise(
            partial(self._watch_for_exit, item, running), name=f"exec {item.id[:12]}", on_failure=OnFailure.RESTART
        )
        return stream

    async def revoke(self, certificates: Collection[str]) -> None:
        """Kill the processes of these certificates' execs, also those that an ended exec has left behind."""
        self._revoked.update(filter(None, certificates))
        items = [item for item in self._execs.values() if item.certificate in self._revoked]
        for item in items:
            if item.running and item.process is None:
                await item.launched.wait()
        # A container keeps only its last execs, so any container may have a process of a forgotten one.
        for container_id in [container.id for container in self._deps.store.all() if container.running]:
            processes = [item.process for item in items if item.container.id == container_id]
            running = [process.pid for process in processes if process is not None and not process.ended]
            with suppress(NotFound, FileNotFoundError):  # the container has ended
                await execkill.kill_processes(self._revoked, running, partial(self._deps.runtime.pids, container_id))

    async def _record_launch_failure(self, item: Exec, error: ShoalError) -> None:
        """Clients take a missing exit code for success."""
        item.exit_code, item.running = exit_code_of(error.message), False
        item.container.execs.discard(item.id)
        with suppress(Internal):  # the cause may keep the record from being written, too
            await self._save(item)

    async def run(self, container: Container, command: list[str]) -> tuple[Process, Stream]:
        """A command of the engine's own (a backup hook) with the container's settings; not kept here."""
        item = Exec(hex_id(), container, ExecBody(), command)
        settings = await self._process_settings(item)
        io = ProcessIO(owner=self._deps.remap_of(container.record).ids.root)
        running = await self._deps.runtime.exec(container.id, item.id, build_process(settings, self._deps.host), io)
        return running, await running.attach()

    async def run_check(
        self, container: Container, command: list[str], timeout_s: float, output_bytes: int
    ) -> CheckResult:
        """A health check, with the container's settings. It is in no list of execs."""
        settings = await self._process_settings(Exec("", container, ExecBody(), command))
        limits = CheckLimits(timeout_s, output_bytes, self._deps.remap_of(container.record).ids.root)
        return await self._deps.runtime.run_check(container.id, build_process(settings, self._deps.host), limits)

    async def _resolve_identity(self, container: Container, user: str) -> users.Identity:
        """The user by the files of the running container. Raises InvalidArgument."""
        # Through the process: the overlay may be mounted in the namespace of an earlier daemon only.
        root = Root(Path(f"/proc/{container.record.pid}/root"))

        def read() -> tuple[str, str]:
            return read_text(root, "/etc/passwd"), read_text(root, "/etc/group")

        over_etc = [mount.source for mount in container.record.mounts if mount.destination in _USER_FILE_MOUNTS]
        passwd, group = await (pathcalls.run(over_etc[0], read) if over_etc else self._deps.disk.run(read))
        return users.resolve(user, passwd, group, container.record.host_config.group_add or [])

    async def _process_settings(self, item: Exec) -> ProcessSettings:
        record, body = item.container.record, item.body
        config, host_config = record.config, record.host_config
        identity = await self._resolve_identity(item.container, body.user or config.user)
        env = merge_env(config.env or [], await namespaces.link_env(self._deps, record))
        env = [*env, *secretenv.read_running_variables(self._deps.layout, record), *(body.env or [])]
        if item.certificate:
            env.append(execkill.marker_of(item.certificate))
        security = check_security(host_config.security_opt or [])
        profile = apparmor_profile(host_config, self._deps.host)
        if profile:
            await self._deps.disk.run(apparmor.ensure_profile, profile)
        chosen = chosen_capabilities(host_config, self._deps.host)
        if body.privileged:
            chosen = capabilities.choose(privileged=True, bounding=self._deps.host.capabilities)
        return ProcessSettings(
            args=item.command,
            env=process_env(record, identity, env, tty=body.tty),
            cwd=body.working_dir or config.working_dir or "/",
            user=identity.user,
            tty=body.tty,
            console_size=body.console_size,
            capabilities=chosen,
            no_new_privileges=security.no_new_privileges,
            apparmor=profile,
            rlimits=[Rlimit(limit.name, limit.soft, limit.hard) for limit in host_config.ulimits or []],
            oom_score_adj=host_config.oom_score_adj,
        )

    async def _watch_for_exit(self, item: Exec, running: Process) -> None:
        ended = await running.wait()
        await self._on_exit(item, ended.code)

    async def _on_exit(self, item: Exec, code: int) -> None:
        item.exit_code, item.running, item.process = code, False, None
        item.container.execs.discard(item.id)
        self.publish(item, "exec_die", exitCode=str(code))
        if item.id not in self._execs:
            return  # the container has been removed
        try:
            await self._save(item)
        except Internal as error:
            log.error("the exit of an exec is kept in memory only exec=%s error=%s", item.id[:12], error.message)
        await self._deps.runtime.forget_exec(item.container.id, item.id)

    async def wait_for_exit_code(self, item: Exec) -> None:
        """Wait until the exit code can be read: a client may ask for the exit code as soon as the output ends."""
        if item.process is not None:
            ended = await item.process.wait()
            item.exit_code, item.running = ended.code, False

    async def resize(self, exec_id: str, height: int, width: int) -> None:
        """Height and width in characters. Raises Conflict if the command does not run or has no terminal."""
        item = self.get(exec_id)
        if item.running and item.process is None:
            await item.launched.wait()
        if item.process is None or not item.running:
            raise Conflict(f"Exec command {item.id} is not running")
        if not item.body.tty:
            raise Conflict(f"Exec command {item.id} has no tty")
        await item.process.resize(height, width)

    def inspect(self, exec_id: str) -> ExecInspect:
        item = self.get(exec_id)
        body = item.body
        return ExecInspect(
            id=item.id,
            container_id=item.container.id,
            detach_keys=body.detach_keys,
            exit_code=item.exit_code,
            open_stderr=body.attach_stderr,
            open_stdin=body.attach_stdin,
            open_stdout=body.attach_stdout,
            process_config=ProcessConfig(
                arguments=item.command[1:],
                entrypoint=item.command[0],
                privileged=body.privileged,
                tty=body.tty,
                user=body.user,
            ),
            running=item.running,
            pid=item.pid,
        )

    def publish(self, item: Exec, action: str, **extra: str) -> None:
        container = item.container
        attributes = container.attributes(execID=item.id, **extra)
        self._deps.events.publish("container", action, container.id, attributes)

    async def forget(self, container: Container) -> None:
        """Drop the execs of a removed container."""
        await self._remove_records([key for key, item in self._execs.items() if item.container is container])
        container.execs.clear()

    async def forget_unstarted(self, container: Container) -> None:
        """Drop the execs that were made for a run that has ended: a later run must not start them."""
        if waiting := [key for key in container.execs if key in self._execs and not self._execs[key].started]:
            container.execs.difference_update(waiting)
            await self._remove_records(waiting)

    async def _remove_records(self, ids: list[str]) -> None:
        for exec_id in ids:
            self._execs.pop(exec_id)
        await self._deps.disk.run(self._records.remove, ids)

    async def _forget_old(self, container: Container) -> None:
        finished = [
            item for item in self._execs.values() if item.container is container and item.started and not item.running
        ]
        await self._remove_records([item.id for item in finished[:-FINISHED_KEPT]])


def _wiring_of(body: ExecBody, *, tty: bool) -> Wiring:
    return Wiring(
        tty=body.tty,
        framed=not tty,
        stdin=body.attach_stdin,
        stdout=body.attach_stdout,
        stderr=body.attach_stderr,
        keys=parse_keys(body.detach_keys),
        close_stdin=True,
    )


def _event_text(command: list[str]) -> str:
    """The command's text in events: the program, a space, the arguments."""
    return f"{command[0]} {' '.join(command[1:])}"


async def _check_working_directory(container: Container, spec: dict[str, Any]) -> None:
    """crun looks for the command first, and blames it when `./run` is missing because the directory is."""
    root, directory = Path(f"/proc/{container.record.pid}/root"), spec["cwd"]
    if await pathcalls.run(f"{root}{directory}", partial(is_missing, Root(root), directory)):
        raise errors.to_docker_error("exec", "chdir: No such file or directory", spec)


async def _wait_until_thawed(container: Container) -> None:
    while not container.thawed.is_set():  # the next freeze may begin before a waiter runs
        await container.thawed.wait()


def _check_running(container: Container, called: str) -> None:
    """`called`: the client's name for the container."""
    if container.record.status is Status.PAUSED:
        raise Conflict(f"Container {called} is paused, unpause the container before exec")
    if container.record.status is Status.RESTARTING:
        raise Conflict(f"Container {called} is restarting, wait until the container is running")
    if not container.running:
        raise not_running_error(container.id)
