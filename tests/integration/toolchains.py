"""Base images with toolchains for builds, made of what the machine that tests has: no registry is asked.

Python, Node and gcc are the machine's own (Python is the one that runs the tests). `projects/stand-ins` has scripts in
place of go, cargo, maven, java, nginx and uv: they do what a Dockerfile asks of these, as far as a build can tell.
"""

import io
import re
import shutil
import subprocess
import sys
import sysconfig
import tarfile
from collections.abc import Iterable
from pathlib import Path

import pip

from lab.paths import TOOLS
from tests.integration.shoald import Api

STAND_INS = Path(__file__).parent / "projects/stand-ins"
UNUSED = {"test", "tests", "idlelib", "tkinter", "ensurepip", "site-packages", "dist-packages", "turtledemo"}
PARTS = "libc.a libgcc.a libgcc_eh.a crt1.o crti.o crtn.o crtbeginT.o crtend.o liblto_plugin.so"
HEADERS = "assert ctype errno limits math stddef stdint stdio stdlib string unistd"


def make(api: Api, name: str, files: dict[str, Path], *, base: str = "busybox", changes: Iterable[str] = ()) -> None:
    """An image with these files and directories of the machine, by where they go."""

    def wanted(member: tarfile.TarInfo) -> tarfile.TarInfo | None:
        member.uid = member.gid = 0
        # Byte code is wanted: without it, each container would compile what it imports.
        name = Path(member.name).name
        return None if name in UNUSED or name.startswith("config-3") or ".opt-" in name else member

    output = io.BytesIO()
    with tarfile.open(fileobj=output, mode="w", dereference=True) as archive:
        for place, path in files.items():
            archive.add(path, place.lstrip("/"), filter=wanted)
    container = api.create("", "sh", Image=base)
    api.ok("PUT", f"/containers/{container}/archive", output.getvalue(), path="/")
    repo, _, tag = name.partition(":")
    api.ok("POST", "/commit", container=container, repo=repo, tag=tag or "latest", changes="\n".join(changes))
    api.ok("DELETE", f"/containers/{container}")


def libraries(*programs: Path) -> dict[str, Path]:
    """What the programs link to, all where the C library lies: its loader looks there without being told."""
    ldd_output = subprocess.run(["ldd", *programs], capture_output=True, text=True).stdout
    found = {name: Path(path) for name, path in re.findall(r"(\S+) => (/\S+)", ldd_output)}
    loaders = {path: Path(path) for path in re.findall(r"^\s+(/\S+) \(", ldd_output, re.MULTILINE)}
    home = found["libc.so.6"].parent
    return {str(home / name): path for name, path in found.items()} | loaders


def python(api: Api) -> None:
    """`python:3`, and `python:3-slim` without pip."""
    library = Path(sysconfig.get_path("stdlib"))
    program = Path(sys.base_prefix, "bin", library.name).resolve()
    place = f"/usr/local/lib/{library.name}"
    names = (library.name, "python3", "python")
    files = {f"/usr/local/bin/{name}": program for name in names} | {place: library}
    make(api, "python:3-slim", files | libraries(program, *library.glob("lib-dynload/*.so")))
    # Among the standard library, each virtual environment has it too.
    make(api, "python:3", {f"{place}/pip": Path(pip.__file__).parent}, base="python:3-slim")


def node(api: Api) -> None:
    """`node:22`, and `node:22-slim` without npm."""
    program = TOOLS / "node/bin/node"
    make(api, "node:22-slim", {"/usr/local/bin/node": program, "/etc": STAND_INS / "etc"} | libraries(program))
    files = {"/usr/local/lib/npm": TOOLS / "node/lib/node_modules/npm", "/usr/local/bin/npm": STAND_INS / "npm"}
    make(api, "node:22", files, base="node:22-slim")


def ask_gcc(*argv: str, text: str = "") -> str:
    """What the machine's gcc says."""
    return subprocess.run(["gcc", *argv], input=text, capture_output=True, text=True, check=True).stdout


def has_gcc() -> bool:
    """Whether this machine can link programs that need no library; gcc gives the place only of what it finds."""
    return shutil.which("gcc") is not None and ask_gcc("-print-file-name=libc.a").startswith("/")


def gcc(api: Api) -> None:
    """`gcc`, with the headers of the C library that programs use most."""
    programs = [Path(ask_gcc(f"-print-prog-name={name}").strip()) for name in ("cc1", "collect2", "as", "ld")]
    programs = [Path(shutil.which(path) or path) for path in ("gcc", *programs)]
    found = [Path(ask_gcc(f"-print-file-name={name}").strip()) for name in PARTS.split()]
    includes = "".join(f"#include <{name}.h>\n" for name in HEADERS.split())
    headers = [Path(path) for path in ask_gcc("-M", "-O2", "-xc", "-", text=includes).split() if path.startswith("/")]
    everything = {str(path.parent.resolve() / path.name): path for path in (*programs, *found, *headers)}
    make(api, "gcc", everything | libraries(*programs))


def docker_paths(api: Api) -> None:
    """Each under the name of the image that has the real one."""
    cargo = ("ENV CARGO_HOME=/usr/local/cargo",)
    make(api, "golang:1.22", {"/usr/local/bin/go": STAND_INS / "go"})
    make(api, "rust:1", {"/usr/local/bin/cargo": STAND_INS / "cargo"}, changes=cargo)
    make(api, "maven:3-jdk", {"/usr/local/bin/mvn": STAND_INS / "mvn"})
    make(api, "jre:21", {"/usr/local/bin/java": STAND_INS / "java"})
    make(api, "nginx", {"/usr/local/bin/nginx": STAND_INS / "nginx"})
    make(api, "uv", {"/uv": STAND_INS / "uv"})
    for name in ("alpine", "debian"):
        api.ok("POST", "/images/busybox/tag", repo=name, tag="latest")


def make_all(api: Api) -> None:
    python(api)
    node(api)
    if has_gcc():
        gcc(api)
    docker_paths(api)
