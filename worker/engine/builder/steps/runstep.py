"""RUN as a step of a stage: a command in a container of the stage's image, with its mounts."""

import contextlib
import hashlib
import re
from collections.abc import Awaitable, Callable, Mapping, Sequence

from api.errors import InvalidArgument, NotSupported
from worker.engine.builder import cachekey, history
from worker.engine.builder.cachekey import UNKNOWN, Copied, Files
from worker.engine.builder.dockerfile.evaluate import Config, Script, State, script_of
from worker.engine.builder.dockerfile.mountflags import MountRequest, parse_mounts
from worker.engine.builder.dockerfile.parser import Instruction
from worker.engine.builder.scope import require
from worker.engine.builder.steps.layers import LayerBuilder
from worker.engine.builder.steps.runmounts import RunMounts
from worker.engine.builder.steps.runner import Command, CommandFailed
from worker.engine.images.platforms import HOST

SANDBOX = "buildkitsandbox"
"""The host name of steps, unless the build's argument `_HOSTNAME` gives another."""
_HOSTNAME = "BUILDKIT_SANDBOX_HOSTNAME"


async def run(layers: LayerBuilder, instruction: Instruction) -> None:
    """Run one RUN. Raises CommandFailed, InvalidArgument, NotFound, NotSupported, Upstream."""
    try:
        await _run_instruction(layers, instruction)
    except CommandFailed as error:
        platform = layers.platform
        if layers.job.classic or not error.unknown_program or platform is None or HOST.rank(platform) is not None:
            raise
        raise NotSupported(
            f"this host can't run programs for {platform}: install an emulator (on Debian and Ubuntu the packages "
            "qemu-user-static and binfmt-support), or begin the stage with FROM --platform=$BUILDPLATFORM"
        ) from error


async def _run_instruction(layers: LayerBuilder, instruction: Instruction) -> None:
    state, job = layers.state, layers.job
    if not state.image and job.classic:
        raise InvalidArgument("Please provide a source image with `from` prior to run")
    await layers.make_empty_image()  # the program can come from a mount
    script, mounts = await layers.job.tools.disk.run(_expand_instruction, instruction, state)
    network = instruction.flags.get("network", "default")
    if network == "host" and not job.request.host_network:
        raise InvalidArgument("network.host is not allowed: the build needs --allow network.host")
    if network == "host":
        require(job.tools.limits, "build:host-network")
    taken = job.taken
    taken.network |= "none" not in (network, job.request.network_mode)
    for mount in mounts:
        ids = {"secret": taken.secrets, "ssh": taken.agents}.get(mount.kind)
        if ids is not None:
            ids[mount.id] = mount.required or ids.get(mount.id, False)
    env = state.arguments() if job.classic else {**state.args.proxies(), **state.arguments()}
    async with contextlib.AsyncExitStack() as stack:
        mounting = RunMounts(layers, mounts, stack)
        flags = await mounting.words()
        if network != "default":
            flags.append(f"--network={network}")
        hostname = "" if job.classic else _check_hostname(job.request.build_args.get(_HOSTNAME))
        if hostname not in ("", SANDBOX):
            flags.append(f"--hostname={hostname}")
        if script.file:
            flags.append(f"--script={hashlib.sha256(script.file.encode('utf-8', 'surrogateescape')).hexdigest()}")
        shown = sorted(f"{name}={value}" for name, value in env.items() if state.args.is_in_history(name))
        arguments = [f"|{len(shown)}", *shown]
        words = [*flags, *(arguments if env else []), *script.command]
        description = history.describe_run([*(arguments if shown else []), *script.command])
        container_config: Config = {**state.config, "Cmd": words, "Entrypoint": None}
        if not job.classic:
            container_config["Volumes"] = None  # the command runs without volumes
        files = UNKNOWN
        if layers.files.known and not script.file:
            files = _keys_after_run(layers, script.command, network, mounts, await mounting.sources_by_origin())
        async with layers.lock_step(words, container_config, files, shown=description) as done:
            if done:
                return
            prepared = await mounting.prepare(script.file, " ".join(script.command))
            command = Command(
                words=script.command or (_own_command(state.config) if job.classic else []),
                env=[f"{name}={value}" for name, value in {**state.env(), **env}.items()],
                private_env=[*_missing_secrets(mounts, prepared.env), *prepared.env],
                mounts=prepared.mounts,
                tmpfs=prepared.tmpfs,
                network="" if network == "default" else network,
                volumes=job.classic,
                hostname=hostname,
            )
            async with job.runner.run(state.image, command, layers.reporter) as (container, upper):
                await layers.commit(
                    words, container_config, upper=upper, container=container, without=prepared.mount_points
                )


def _expand_instruction(instruction: Instruction, state: State) -> tuple[Script, list[MountRequest]]:
    """Expands the instruction's words, and so belongs in a thread."""
    workdir = state.config.get("WorkingDir") or "/"
    return script_of(instruction, state.config), parse_mounts(instruction.many.get("mount", ()), workdir, state.expand)


def _missing_secrets(mounts: Sequence[MountRequest], provided: Sequence[str]) -> list[str]:
    """Empty variables for the optional secrets that the client lacks, so that a script with `set -u` can test them."""
    names = {entry.partition("=")[0] for entry in provided}
    return [f"{mount.env}=" for mount in mounts if mount.env and mount.env not in names]


def _check_hostname(hostname: str | None) -> str:
    """Raises InvalidArgument for a name that can't stand in a hosts file."""
    if hostname and not re.fullmatch(r"[\w.-]{1,64}", hostname, re.ASCII):
        raise InvalidArgument(f"{_HOSTNAME}: {hostname!r} is not a valid host name")
    return hostname or SANDBOX


def _own_command(config: Config) -> list[str]:
    """The classic builder runs the image's own command for `RUN []`."""
    return [*(config.get("Entrypoint") or []), *(config.get("Cmd") or [])]


async def predict_keys(
    layers: LayerBuilder, instruction: Instruction, origin: Callable[[str], Awaitable[Files]]
) -> Files:
    """The keys of the files after a RUN that is not carried out. `origin`: returns those of stages and images. Raises
    InvalidArgument, NotFound."""
    state = layers.state
    script, mounts = await layers.job.tools.disk.run(_expand_instruction, instruction, state)
    if script.file:
        return UNKNOWN
    async with contextlib.AsyncExitStack() as stack:
        origins = {mount.origin: await origin(mount.origin) for mount in mounts if mount.origin}
        mounted = await RunMounts(layers, mounts, stack).sources_by_origin(origins)
        return _keys_after_run(layers, script.command, instruction.flags.get("network", "default"), mounts, mounted)


def _keys_after_run(
    layers: LayerBuilder,
    words: Sequence[str],
    network: str,
    mounts: Sequence[MountRequest],
    mounted: Mapping[str, Copied],
) -> Files:
    """The keys of the files after a RUN."""
    state, request = layers.state, layers.job.request
    variables = state.variables()
    special = (request.extra_hosts, request.ulimits, request.shm_size, request.cgroup_parent)
    if any(special) or request.build_args.get(_HOSTNAME) or variables.keys() != state.order.keys():
        return UNKNOWN
    env = {name: variables[name] for name in state.order}
    network = request.network_mode if network == "default" else network
    platform = (layers.platform or HOST).usual
    return cachekey.run(layers.files, words, env, state.config, platform, network, mounts, mounted)
