"""Installs and upgrades Shoal's Debian package on a host.

The package is the file of `--package`, or else the one in the host's apt sources, or else the client's own version. A
host builds that, so the client needs no tools of Debian, and its system and architecture do not matter. Other hosts
get only the builds of their swarm's managers, which can run anything on them anyway.
"""

import hashlib
import io
import re
import tarfile
from collections.abc import Sequence
from compression import zstd
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from api.errors import InvalidArgument, ShoalError, Upstream
from cli import output
from cli.progress import show_elapsed_time, show_steps
from cli.swarm.nodes import buildcache
from cli.swarm.nodes.buildcache import Manager
from cli.swarm.nodes.host import Host
lazy from daemon.source import build_archive, is_complete, package_version

LOG: Final = "/var/log/shoal-install.log"
BUILD_MB: Final = 1024
"""The free space that a build needs."""
_DIRECTORY: Final = "/var/cache/shoal"
_FILE: Final = f"{_DIRECTORY}/shoal.deb"
_AR_START: Final = b"!<arch>\ndebian-binary"
_AR_HEADER_BYTES: Final = 60
_ARCHITECTURES: Final = {"x86_64": "amd64", "aarch64": "arm64"}
_UPLOAD: Final = f"""
install -d -m 755 {_DIRECTORY}
cat >{_FILE}
chmod 644 {_FILE}
echo "$1  {_FILE}" | sha256sum --check --quiet >&2
"""
# It goes on if the connection ends. A new host often runs its own upgrade, so apt waits for the lock. That
# option does not cover the lock of the lists, so their update is repeated. Ubuntu's needrestart would restart unrelated
# services.
_APT: Final = f"""
trap '' HUP
export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
exec 3>&1 4>&2 </dev/null >{LOG} 2>&1
trap '[ $? = 0 ] || tail -n 12 {LOG} >&4' EXIT
add() {{ apt-get install -y --no-remove --no-install-recommends -o DPkg::Lock::Timeout=600 "$@"; }}
update() {{
    for _ in $(seq 120); do
        if errors=$(apt-get update 2>&1); then return 0; fi
        echo "$errors"
        case $errors in *"Could not get lock"*) sleep 5 ;; *) return 1 ;; esac
    done
    return 1
}}
if command -v cloud-init; then timeout 300 cloud-init status --wait || true; fi
candidate() {{ apt-cache policy "$1" | sed -n 's/^ *Candidate: \\([0-9]\\)/\\1/p'; }}
"""
# The candidate alone does not tell: an installed package is one too, also if no source has it. A source that fails
# matters here only if Shoal comes from apt.
_CANDIDATE: Final = f"""{_APT}
if update; then updated=true; else updated=false; fi
if apt-cache madison shoal | grep -q ' Packages$'; then
    $updated
    candidate shoal >&3
fi
"""
# The build of an interrupted command may still run, so it takes a lock. It avoids /tmp, which may be in memory, and it
# yields the CPU and the memory to the host's services.
_BUILD: Final = f"""
umask 022
install -d -m 755 {_DIRECTORY}
exec 9>{_DIRECTORY}/build.lock
flock 9
work={_DIRECTORY}/build
rm -rf $work
free=$(df -Pk {_DIRECTORY} | awk 'NR == 2 {{ print int($4 / 1024) }}')
if [ "$free" -lt {BUILD_MB} ]; then
    echo "{_DIRECTORY} has $free MiB free, but the build needs {BUILD_MB}" >&2
    exit 1
fi
mkdir -p $work/source $work/tmp
tar -C $work/source -xzm --no-same-owner
{_APT}
trap '[ $? = 0 ] || tail -n 12 {LOG} >&4; rm -rf $work' EXIT
echo "package: installing the tools"
dpkg --configure -a 9>&- || true
update 9>&- || true
add python3-venv binutils ca-certificates 9>&-
renice -n 10 -p $$ || true
echo 1000 >/proc/self/oom_score_adj || true
cd $work/source
export TMPDIR=$work/tmp PIP_CACHE_DIR=$work/cache
script/package
mv dist/shoal_*.deb {_FILE}
"""
# pip chooses wheels by both.
_PLATFORM: Final = "dpkg --print-architecture; getconf GNU_LIBC_VERSION"
# Debian's installer adds busybox, which conflicts with the static build of the same program. No other package may go.
_INSTALL: Final = f"""{_APT}
dpkg --configure -a || true
update || true
if [ "$(apt-get install --simulate busybox-static | awk '$1 == "Remv" {{ print $2 }}')" = busybox ]; then
    apt-get install -y --no-install-recommends -o DPkg::Lock::Timeout=600 busybox-static
fi
if grep -qs Y /sys/module/apparmor/parameters/enabled; then set -- "$@" apparmor; fi
add "$@" haproxy rsync bubblewrap restic openssh-client wireguard-tools
rm -f {_FILE}
"""
# The host's web UI needs Compose 2 or later for `shoal deploy`. Debian 12 has none.
_DOCKER_CLI: Final = f"""{_APT}
dpkg --configure -a || true
update || true
if [ -n "$(candidate docker-cli)" ]; then cli=docker-cli; else
    systemctl cat docker.service || systemctl mask docker.service docker.socket
    cli=docker.io
fi
for compose in docker-compose-v2 docker-compose; do
    case $(candidate $compose) in "" | 1.*) ;; *) cli="$cli $compose"; break ;; esac
done
add $cli
"""


class PackageFile(NamedTuple):
    """The value of `--package`."""

    path: Path
    version: str
    architecture: str


def checked_file(path: str) -> PackageFile:
    """Raises InvalidArgument."""
    try:
        fields = _control_fields(Path(path))
        name, version, architecture = fields["Package"], fields["Version"], fields["Architecture"]
    except OSError as error:
        raise InvalidArgument(f"cannot read the package {path}: {error.strerror or error}") from None
    except ValueError, KeyError, EOFError, tarfile.TarError, zstd.ZstdError:
        raise InvalidArgument(f"{path} is not a Debian package: script/package builds one") from None
    if name != "shoal":
        raise InvalidArgument(f"{path} is the package {name}, not shoal")
    return PackageFile(Path(path), version, architecture)


def _control_fields(path: Path) -> dict[str, str]:
    """A package is an ar file, whose second member is a tar file with these fields: see deb(5)."""
    with path.open("rb") as file:
        if file.read(len(_AR_START)) != _AR_START:
            raise ValueError("not an ar file")
        file.seek(len(b"!<arch>\n") + _AR_HEADER_BYTES + len(b"2.0\n"))
        header = file.read(_AR_HEADER_BYTES)
        member = file.read(int(header[48:58]))
    with tarfile.open(fileobj=io.BytesIO(member)) as tar:
        control = tar.extractfile("./control")
        text = control.read().decode() if control else ""
    return dict(re.findall(r"^(\S+): *(.*)$", text, re.MULTILINE))


def own_version() -> str:
    return package_version()


def describe(file: PackageFile | None, host_name: str, architecture: str) -> str:
    """What a host will get, for a plan. `architecture`: as dpkg or uname names it. Raises InvalidArgument."""
    if file is None:
        return f"Shoal {own_version()} (or the version in its apt sources, if they have one)"
    needed = _ARCHITECTURES.get(architecture, architecture)
    if needed and file.architecture != needed:
        raise InvalidArgument(
            f"{file.path} is for {file.architecture}, but {host_name} needs a package for {needed}. "
            "Without --package, a host builds the right one"
        )
    return str(file.path)


class Offer:
    """The package that a host can get. Without a file, the constructor updates apt's lists."""

    def __init__(self, host: Host, file: PackageFile | None) -> None:
        self._host, self._file = host, file
        self._in_apt = "" if file else host.run(_CANDIDATE, what="update apt's lists").strip()
        self.version = file.version if file else self._in_apt or own_version()
        self.has_changes = file is None and not self._in_apt and self.version.endswith(".dirty")
        """The client's clone has uncommitted changes, so an installed package of the same version may differ."""
        self._source = b""
        self._platform = ""
        self._built: bytes | None = None
        """A manager's build."""

    def install(self, managers: Sequence[Manager], *, builder: Manager | None) -> None:
        """The package starts or restarts the daemon.

        Args:
            managers: those of the swarm, whose earlier builds this host may get.
            builder: builds the package otherwise, and can be this host. If it has no node ID yet, call `keep_build`
                after it has joined.
        """
        if self._file is not None:
            self._upload_package(self._file.path.read_bytes())
        elif not self._in_apt:
            self._provide_package(managers, builder)
        options = ["--reinstall"] if self.has_changes else []
        with show_elapsed_time(f"installing the packages on {self._host.name}"):
            self._host.run(_INSTALL, *options, "shoal" if self._in_apt else _FILE, what=f"install Shoal (see {LOG})")

    def keep_build(self, builder: Manager) -> None:
        if builder.node_id and self._built is not None:
            buildcache.store(buildcache.compute_key(builder, self._platform, self._source), self._built)

    def _provide_package(self, managers: Sequence[Manager], builder: Manager | None) -> None:
        """Put a package of the client's own source on the host."""
        if not is_complete():
            raise InvalidArgument("this installation of shoal lacks parts of its source: pass --package FILE")
        self._source, self._platform = build_archive(), self._host.run(_PLATFORM, what="check the host")
        for manager in managers:
            if package := buildcache.load(buildcache.compute_key(manager, self._platform, self._source)):
                output.note(f"  copying the package that {manager.ssh} has built")
                self._upload_package(package)
                return
        if builder is not None and builder.ssh == self._host.name:
            self._build_package(self._host)
            self._built = _download_package(self._host)
            self.keep_build(builder)
        elif builder is not None and (package := self._build_elsewhere(builder.ssh)):
            self._built = package
            self.keep_build(builder)
            self._upload_package(package)
        else:
            self._build_package(self._host)

    def _build_elsewhere(self, builder: str) -> bytes | None:
        try:
            with Host(builder) as manager:
                if manager.run(_PLATFORM, what="check the host") == self._platform:
                    self._build_package(manager)
                    return _download_package(manager)
        except ShoalError as error:
            output.warn(f"{self._host.name} has to build its own package: {error.message}")
        return None

    def _build_package(self, host: Host) -> None:
        output.note(f"  building the package on {host.name}, which can take a few minutes")
        try:
            with show_steps(partial(_read_build_step, host)):
                host.run(_BUILD, what=f"build Shoal's package (see {LOG})", stdin=self._source)
        except Upstream as error:
            hint = "The host has to reach its apt sources, PyPI and conda-forge. If it cannot, pass --package FILE"
            raise Upstream(f"{error.message}\n{hint}") from None

    def _upload_package(self, package: bytes) -> None:
        self._host.run(_UPLOAD, hashlib.sha256(package).hexdigest(), what="copy the package", stdin=package)


def _read_build_step(host: Host) -> str:
    """From the log, because the build must not depend on the connection that has started it."""
    step = host.attempt_script(f"sed -n 's/^package: //p' {LOG} | tail -n 1").stdout.decode(errors="replace").strip()
    return f"    {step}" if step else ""


def _download_package(host: Host) -> bytes | None:
    done = host.attempt_script(f"cat {_FILE}")
    return done.stdout if done.returncode == 0 else None


def install_docker_cli(host: Host) -> None:
    """Where only docker.io has the CLI, its daemon is masked first, unless the host has a docker unit already."""
    host.run(_DOCKER_CLI, what=f"install the docker CLI (see {LOG})")
