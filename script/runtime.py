"""Installs and locks the CPython that the Debian package carries. `script/runtime` runs this on the host's Python.

The builds are conda-forge's, because they work in any directory and on every supported distribution.
"""

import argparse
import asyncio
import hashlib
import shutil
import sys
import tempfile
from pathlib import Path
from typing import NamedTuple

import rattler
import yaml
from rattler import Channel, ChannelConfig, Client, RepoDataRecord, Subdir
from rattler.package_streaming import download_to_path, extract

ROOT = Path(__file__).resolve().parent.parent
LOCK = ROOT / "requirements/python.txt"
SERIES = (ROOT / ".python-version").read_text().strip()
CHANNEL = "conda-forge"
CONDARC = Path("/etc/conda/.condarc")
"""conda's own settings. Its `channel_alias` is the URL of a mirror."""
PLATFORMS = ("linux-64", "linux-aarch64")
OLDEST_SYSTEM = {"__linux": "5.15", "__glibc": "2.35", "__unix": "0"}
"""The oldest supported kernel, and the C library of Ubuntu 22.04, which has that kernel."""
UNUSED_PACKAGES = {
    *("tk", "ncurses", "readline", "libedit"),  # for graphical and interactive programs
    *("libgomp", "_openmp_mutex", "ld_impl_linux-64", "ld_impl_linux-aarch64"),  # for compilers
    *("ca-certificates", "tzdata"),  # see HOST_FILES
    "python_abi",  # has no files
}
UNUSED_FILES = (
    *("CACHEDIR.TAG", "etc", "include", "man", "sbin", "conda-meta", "compiler_compat", "*-conda*-linux-gnu"),
    *("share", "ssl/misc", f"lib/python{SERIES}/site-packages/*.pth"),
    *("lib/cmake", "lib/pkgconfig", "lib/icu", "lib/*.a", "lib/libpython*", "lib/lib*quadmath*", "lib/libitm*"),
    *(f"lib/python{SERIES}/{name}" for name in ("test", "idlelib", "tkinter", "turtledemo", "config-*")),
    *(f"lib/python{SERIES}/lib-dynload/{name}" for name in ("_test*", "xx*", "_tkinter*", "_curses*", "readline*")),
)
HOST_FILES = {
    "ssl/cert.pem": "/etc/ssl/certs/ca-certificates.crt",
    "ssl/certs": "/etc/ssl/certs",
    "share/zoneinfo": "/usr/share/zoneinfo",
}
"""The interpreter looks for these below its own prefix. It must trust the host's certificate authorities, which
include private ones, and follow the host's updates of time zones."""


class Package(NamedTuple):
    path: str
    """In the channel: the platform, and a file name with the package's name, version and build."""
    sha256: str

    @property
    def name(self) -> str:
        """With the version."""
        return Path(self.path).name.rpartition("-")[0]


def find_channel() -> Channel:
    settings = yaml.safe_load(CONDARC.read_bytes()) if CONDARC.exists() else None
    if alias := (settings or {}).get("channel_alias"):
        return Channel(CHANNEL, ChannelConfig(f"{alias.rstrip('/')}/"))
    return Channel(CHANNEL)


def read_lock() -> list[Package]:
    return [Package(*line.split()) for line in LOCK.read_text().splitlines() if not line.startswith("#")]


async def find_latest() -> list[Package]:
    system = [
        rattler.GenericVirtualPackage(rattler.PackageName(name), rattler.Version(version), rattler.BuildString("0"))
        for name, version in OLDEST_SYSTEM.items()
    ]
    packages = []
    for platform in PLATFORMS:
        specs = [f"python {SERIES}.* *_cp{SERIES.replace('.', '')}"]  # not the free-threaded build
        records = await rattler.solve([find_channel()], specs, platforms=[platform, "noarch"], virtual_packages=system)
        used = (record for record in records if record.name.normalized not in UNUSED_PACKAGES)
        packages += [Package(f"{record.subdir}/{record.file_name}", record.sha256.hex()) for record in used]
    return sorted(packages)


async def download(package: Package, directory: Path) -> Path:
    file = directory / CHANNEL / package.path
    file.parent.mkdir(parents=True, exist_ok=True)
    url = f"{find_channel().base_url}{package.path}"
    try:
        await download_to_path(Client.default_client(), url, file)
    except Exception as error:  # noqa: BLE001 - the library has no common base class
        sys.exit(f"runtime: failed to download {url}: {error}\nFor a mirror, set channel_alias in {CONDARC}")
    if hashlib.sha256(file.read_bytes()).hexdigest() != package.sha256:
        sys.exit(f"runtime: {url} does not have the SHA-256 of requirements/{LOCK.name}")
    return file


async def download_all(directory: Path, platform: str) -> dict[Package, Path]:
    packages = [package for package in read_lock() if package.path.startswith(f"{platform}/")]
    if not packages:
        sys.exit(f"runtime: no Python is locked for {platform}. Install Python {SERIES} in another way")
    return {package: await download(package, directory) for package in packages}


async def install(directory: Path, prefix: Path, platform: str) -> None:
    if directory.exists():
        sys.exit(f"runtime: {directory} exists")
    with tempfile.TemporaryDirectory() as temporary:
        work = Path(temporary)
        files = await download_all(work, platform)
        records = {package: await RepoDataRecord.from_package_archive(file) for package, file in files.items()}
        await rattler.install(
            list(records.values()),
            directory,
            cache_dir=work / "cache",
            platform=Subdir(platform),
            execute_link_scripts=False,
            show_progress=False,
            alternative_target_prefix=prefix,
        )
        remove_unused_files(directory)
        for package, file in files.items():
            extract(file, unpacked := work / package.name)
            keep_licenses(unpacked, records[package].license, directory / "licenses" / package.name)
    for path in directory.rglob("*"):
        if not path.is_symlink():  # some packages have files that their group may write
            path.chmod(path.stat().st_mode & ~0o022)
    for link, target in HOST_FILES.items():
        (directory / link).parent.mkdir(exist_ok=True)
        (directory / link).symlink_to(target)


def keep_licenses(unpacked: Path, identifier: str, target: Path) -> None:
    """For `notices.py`. A library in the public domain has only the identifier."""
    target.mkdir(parents=True)
    (target / "SPDX-License-Identifier").write_text(f"{identifier}\n")
    for licenses in unpacked.glob("*/licenses"):
        shutil.copytree(licenses, target, dirs_exist_ok=True)


def remove_unused_files(directory: Path) -> None:
    programs = [path for path in (directory / "bin").iterdir() if path.name not in ("python3", f"python{SERIES}")]
    for path in [*programs, *(path for pattern in (*UNUSED_FILES, *HOST_FILES) for path in directory.glob(pattern))]:
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        else:
            path.unlink(missing_ok=True)


def write_lock(packages: list[Package]) -> None:
    lines = [f"# CPython and its libraries, from the channel {CHANNEL}. Written by: script/runtime lock"]
    LOCK.write_text("\n".join([*lines, *map(" ".join, packages)]) + "\n")


def check_lock(latest: list[Package]) -> None:
    """No database lists the vulnerabilities of these builds, so every later version counts as a possible fix."""
    if newer := sorted({package.name for package in latest} - {package.name for package in read_lock()}):
        sys.exit(f"runtime: {CHANNEL} has {', '.join(newer)}. Run script/runtime lock")
    print(f"runtime: requirements/{LOCK.name} has the latest versions")


def main() -> None:
    parser = argparse.ArgumentParser(prog="script/runtime", description="The CPython that the Debian package carries.")
    commands = parser.add_subparsers(dest="command", required=True)
    installing = commands.add_parser("install", help="install the locked version into a new directory")
    installing.add_argument("--prefix", type=Path, help="the path at which it will run, if that is another one")
    mirroring = commands.add_parser("download", help="download it into a directory, which can serve as a mirror")
    for command in (installing, mirroring):
        command.add_argument("directory", type=Path)
        command.add_argument("--platform", choices=PLATFORMS, default=str(Subdir.current()))
    commands.add_parser("lock", help=f"write the latest versions to requirements/{LOCK.name}")
    commands.add_parser("check", help="fail if there are later versions than the locked ones")
    options = parser.parse_args()
    match options.command:
        case "install":
            directory = options.directory.resolve()
            asyncio.run(install(directory, options.prefix or directory, options.platform))
        case "download":
            asyncio.run(download_all(options.directory.resolve(), options.platform))
        case "lock":
            write_lock(asyncio.run(find_latest()))
        case "check":
            check_lock(asyncio.run(find_latest()))


if __name__ == "__main__":
    main()
