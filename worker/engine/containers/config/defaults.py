"""The daemon's settings for containers, used where a container has none of its own. Pure."""

from collections.abc import Sequence

import msgspec

from api.errors import InvalidArgument
from api.types.container import HostConfig, Ulimit
from worker.engine.runtime.cdi import CDI_DIRECTORIES
from worker.engine.runtime.runtimes import OWN_RUNTIMES


class Defaults(msgspec.Struct, frozen=True):
    """Names are those of dockerd's settings."""

    ulimits: tuple[Ulimit, ...] = ()
    shm_size: int = 0
    ipc_mode: str = ""
    cgroupns_mode: str = ""
    init: bool = False
    """Applies at each start, and is not written into a container's settings."""
    no_new_privileges: bool = False
    seccomp: str = ""
    """`unconfined`, or a profile's JSON. Empty: the built-in profile."""
    runtime: str = ""
    """The name of the default runtime, if the user set `default-runtime`."""
    program: str = "crun"
    """The setting `runtime`."""
    runtimes: frozenset[str] = frozenset()
    """The names in the setting `runtimes`."""
    cdi_spec_dirs: tuple[str, ...] = CDI_DIRECTORIES
    """The places of files about devices."""
    stop_timeout: int | None = None
    """Seconds."""
    replace_docker: bool = False
    """Links and paths have the names that dockerd gives them."""
    task_pids_limit: int = 0
    """For tasks and build steps without a limit of their own. It follows from the setting `host-reserve`."""
    task_cgroup_parent: str = ""
    """Likewise, where the parent of plain containers is outside the reserve's limits."""

    def fill_in(self, host: HostConfig) -> HostConfig:
        """The same configuration, with the defaults in all open fields but the runtime."""
        own = {limit.name for limit in host.ulimits or []}
        ulimits = [*(host.ulimits or []), *(limit for limit in self.ulimits if limit.name not in own)]
        return msgspec.structs.replace(
            host,
            ulimits=ulimits or host.ulimits,
            shm_size=host.shm_size or self.shm_size,
            ipc_mode=host.ipc_mode or self.ipc_mode or "private",
            cgroupns_mode=host.cgroupns_mode or self.cgroupns_mode,
            security_opt=self._security_options(host) or host.security_opt,
        )

    def runtime_of(self, name: str) -> str:
        """The runtime as kept: empty for the default. Raises InvalidArgument for an unknown name."""
        if name == self.runtime:
            return ""
        if name in ("", *OWN_RUNTIMES, *self.runtimes):
            return name
        if name == self.program:  # from a client that creates a container like one that it has inspected
            return ""
        raise InvalidArgument(
            f"unknown or invalid runtime name: {name}", legacy_message=f"Unknown runtime specified {name}"
        )

    def _security_options(self, host: HostConfig) -> list[str]:
        requested = host.security_opt or []
        added = []
        if self.no_new_privileges and not _has_option(requested, "no-new-privileges"):
            added.append("no-new-privileges")
        if self.seccomp and not host.privileged and not _has_option(requested, "seccomp"):
            added.append(f"seccomp={self.seccomp}")
        return [*requested, *added]


def _has_option(options: Sequence[str], name: str) -> bool:
    return any(option.replace(":", "=", 1).partition("=")[0] == name for option in options)
