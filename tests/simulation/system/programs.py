"""The outside programs that copy volumes: rsync, the checksum helper, du, sync and restic."""

import asyncio
import contextlib
import hashlib
import json
import secrets
import shutil
import time
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path

from tests.simulation.system.loop import current_process
from worker.volumes import indexes

COPY_S = 0.3
RESTIC_S = 1.0


def files_in(directory):
    """Each character of a content stands for one byte."""
    files = [path for path in sorted(directory.rglob("*")) if path.is_file()]
    return {str(path.relative_to(directory)): path.read_bytes().decode("latin-1") for path in files}


def write_files(directory, files):
    directory.mkdir(parents=True, exist_ok=True)
    for name, text in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_bytes(text.encode("latin-1"))


async def rsync_send(stream, directory):
    files = files_in(directory)
    await asyncio.sleep(COPY_S)
    await stream.write(json.dumps(files).encode())


async def rsync_receive(stream, directory, options, *, live, counted, file_list):
    data = await stream.read()
    shutil.rmtree(directory)
    write_files(directory, json.loads(data))
    counted(len(data))


class Helper(contextlib.nullcontext):
    def __init__(self, *trees):
        super().__init__(self)

    async def wait_until_ready(self):
        pass


class Index:
    """The simulated rsync copies everything, so the two sides exchange no checksums."""

    def __init__(self, tree, scratch):
        self._tree = tree

    async def serve(self, *arguments, **options):
        pass

    async def prepare(self, *arguments):
        return indexes.Changes(b"", 0)

    async def check(self, *arguments, **options):
        files = files_in(self._tree)
        digest = hashlib.sha256(json.dumps(files).encode()).hexdigest()
        return indexes.Summary(len(files), sum(map(len, files.values())), digest, [], [], [])


@dataclass
class Snapshot:
    id: str
    time: str
    hostname: str
    paths: list
    tags: list
    files: dict
    """For each path: the content of a file, or the files of a directory."""


@dataclass
class Repository:
    """One restic repository on a server outside the swarm."""

    reachable: bool = True
    is_damaged: bool = False
    id: str = ""
    snapshots: list = field(default_factory=list)

    async def run(self, words, directory):
        await asyncio.sleep(RESTIC_S)
        command, *arguments = [word for word in words if not word.startswith("-")]
        options = dict(word[2:].split("=", 1) for word in words if word.startswith("--") and "=" in word)
        if not self.reachable or not (self.id or command == "init"):
            reason = "The specified key does not exist." if self.reachable else "dial tcp: connect: connection refused"
            text = (
                f"Fatal: unable to open config file: Stat: {reason}\nIs there a repository at the following location?"
            )
            return 1, b"", text
        match command:
            case "init":
                self.id = secrets.token_hex(32)
            case "cat":
                return _printed({"id": self.id})
            case "backup":
                return self._back_up(directory, arguments, options)
            case "snapshots":
                lists = [set(word.removeprefix("--tag=").split(",")) for word in words if word.startswith("--tag=")]
                matching = [found for found in self.snapshots if any(tags <= set(found.tags) for tags in lists)]
                return _printed([vars(found) | {"files": None} for found in matching])
            case "check" if self.is_damaged:
                return 1, b"", "ciphertext verification failed\nFatal: repository contains errors"
            case "dump":
                return 0, self._snapshot(arguments[0]).files[arguments[1].removeprefix("/")].encode("latin-1"), ""
            case "restore":
                snapshot = self._snapshot(arguments[0])
                for name in (word.removeprefix("--include=/") for word in words if word.startswith("--include=")):
                    write_files(directory / name, snapshot.files[name])
        return 0, b"", ""

    def _snapshot(self, prefix):
        return next(found for found in self.snapshots if found.id.startswith(prefix))

    def _back_up(self, directory, names, options):
        files = {}
        for name in names:
            path = directory / name
            files[name] = files_in(path) if path.is_dir() else path.read_bytes().decode("latin-1")
        if "time" in options:
            taken = options["time"].replace(" ", "T") + "Z"
        else:
            taken = datetime.fromtimestamp(time.time(), UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
        tags = options["tag"].split(",")
        self.snapshots.append(Snapshot(secrets.token_hex(32), taken, options["host"], names, tags, files))
        return _printed({"snapshot_id": self.snapshots[-1].id, "total_files_processed": sum(map(len, files.values()))})


def _printed(value):
    return 0, json.dumps(value).encode(), ""


async def can_confine(program, sandbox):
    return False


async def output(repository, argv, environment=None, stall_s=0, cwd="/", **_sandbox_options):
    match argv[0]:
        case "restic":
            return await repository.run(argv[1:], Path(cwd))
        case "find":  # all files, whatever their size
            paths = (path.relative_to(cwd) for path in Path(cwd).rglob("*") if path.is_file())
            return 0, b"".join(bytes(path) + b"\0" for path in paths), ""
        case "du":
            return 0, b"4096\t.", ""
        case "sync" if "--file-system" in argv:
            current_process().computer.disk.sync_all()
            return 0, b"", ""
    raise AssertionError(f"the simulation has no program {argv[0]}")
