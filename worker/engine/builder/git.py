"""Contexts from Git repositories: `git://…`, `git@…`, `github.com/…`, `http(s)://….git`, each with `#REF:DIRECTORY`
or `?branch=NAME&subdir=DIRECTORY` (`tag`, `ref` or `commit` in place of `branch`).

The machine's own git fetches them. It runs without prompts, and can't read repositories on this host. Its only logins
are the keys in the ssh agent of the build's client. A server controls what git writes, so git runs in a sandbox that
has only the target directory.
"""

import asyncio
import contextlib
import os
import pwd
import re
import shutil
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from pathlib import Path
from urllib.parse import parse_qsl

import msgspec

from api.errors import InvalidArgument, NotFound, NotSupported, Upstream
from worker.engine.files.tree import remove_tree
from worker.engine.runtime import bubblewrap

Agent = Callable[[str], AbstractAsyncContextManager[Path]]

_GIT = re.compile(r"^(git://|git@|github\.com/|ssh://|https?://[^#]+\.git([?#]|$))")
_SAFE_REF = re.compile(r"[\w][\w./+@-]*")
_REFS = {"ref": "", "branch": "refs/heads/", "tag": "refs/tags/", "commit": ""}
"""What a query can name, and where git keeps it."""
_SSH = "ssh -F none -o BatchMode=yes -o IdentityFile=none"
"""Without keys and settings of root."""
_KNOWN_HOSTS = ("known_hosts", "known_hosts2")
_LIMITS = ("-c", "protocol.allow=never", "-c", "protocol.http.allow=always", "-c", "protocol.https.allow=always",
           "-c", "protocol.git.allow=always", "-c", "protocol.ssh.allow=always")  # fmt: skip


class GitSource(msgspec.Struct, frozen=True):
    """A repository, a ref, and the directory with the context."""

    url: str
    ref: str = "HEAD"
    directory: str = ""


def is_git(remote: str) -> bool:
    return _GIT.match(remote) is not None


def parse(remote: str) -> GitSource:
    """Parse an address. Raises InvalidArgument for an impossible ref or query."""
    address, _, fragment = remote.partition("#")
    ref, _, directory = fragment.partition(":")
    url, _, query = address.partition("?")
    for name, value in parse_qsl(query, keep_blank_values=True):
        if name == "subdir" and not directory:
            directory = value
        elif name in _REFS and not ref:
            ref = _REFS[name] + value
        else:
            raise InvalidArgument(f"unexpected {name}={value} in the address of a repository")
    if url.startswith("github.com/"):
        url = f"https://{url}"
    if ref and not _SAFE_REF.fullmatch(ref):
        raise InvalidArgument(f"invalid refspec: {ref}")
    return GitSource(url, ref or "HEAD", directory.strip("/"))


async def fetch(source: GitSource, target: Path, agent: Agent | None = None, *, keep: bool = False) -> str:
    """The files of the ref and its submodules in `target`, an empty directory; returns the commit.

    Args:
        agent: provides the client's ssh agent by its name. Raises NotFound or NotSupported without one.
        keep: with git's own directory.

    Raises NotSupported without git, Upstream.
    """
    async with contextlib.AsyncExitStack() as stack:
        sock = None
        if agent is not None and source.url.startswith(("git@", "ssh://")):
            with contextlib.suppress(NotFound, NotSupported):
                sock = await stack.enter_async_context(agent("default"))
        return await _fetch_commit(source, target, {"SSH_AUTH_SOCK": str(sock)} if sock else {}, keep=keep)


async def _fetch_commit(source: GitSource, target: Path, more: Mapping[str, str], *, keep: bool) -> str:
    git = shutil.which("git")
    if git is None:
        raise NotSupported(f"unable to use {source.url} as a context: git is not installed on this host")
    await _run_git(git, target, "init", "--quiet")
    try:
        await _run_git(git, target, *_LIMITS, "fetch", "--quiet", "--depth", "1", source.url, source.ref, more=more)
    except Upstream:  # plain file servers don't support shallow fetches
        await _run_git(git, target, *_LIMITS, "fetch", "--quiet", source.url, source.ref, more=more)
    await _run_git(git, target, "checkout", "--quiet", "--detach", "FETCH_HEAD")
    if os.path.lexists(target / ".gitmodules"):
        await _run_git(git, target, "remote", "add", "origin", source.url)  # some submodules are named from there
        update = (*_LIMITS, "submodule", "--quiet", "update", "--init", "--recursive")
        try:
            await _run_git(git, target, *update, "--depth", "1", more=more)
        except Upstream:
            await _run_git(git, target, *update, more=more)
    commit = await _run_git(git, target, "rev-parse", "HEAD")
    if not keep:
        await asyncio.to_thread(remove_tree, target / ".git")
    return commit.strip()


def resolve_subdirectory(files: Path, directory: str) -> Path:
    """A directory of a repository, by a path without links. Raises InvalidArgument."""
    path = files
    for part in [part for part in directory.split("/") if part and part != "."]:
        path = path / part
        if part == ".." or path.is_symlink() or not path.is_dir():
            raise InvalidArgument(f"invalid context directory in the repository: {directory}")
    return path


async def _run_git(git: str, directory: Path, *args: str, more: Mapping[str, str] | None = None) -> str:
    """`more`: variables for its environment."""
    # Git gets no other settings of this host, of root or of the repository.
    proxies = {name: value for name, value in os.environ.items() if name.lower().endswith("_proxy")}
    environment = proxies | {
        "PATH": os.environ.get("PATH", "/usr/bin:/bin"),
        "HOME": "/nonexistent",
        "GIT_CONFIG_NOSYSTEM": "1",
        "GIT_CONFIG_GLOBAL": "/dev/null",
        "GIT_TERMINAL_PROMPT": "0",
        "GIT_SSH_COMMAND": _SSH,
        **(more or {}),
    }
    sandbox = _make_sandbox(directory, environment.get("SSH_AUTH_SOCK"))
    if shutil.which("bwrap") is None:
        raise NotSupported("git needs its sandbox, but bubblewrap is not installed (sudo apt install bubblewrap)")
    async with bubblewrap.sandbox_command(git, args, sandbox) as command:
        return await _communicate(command.argv, directory, environment, command.descriptors)


def _make_sandbox(directory: Path, agent: str | None) -> bubblewrap.Sandbox:
    """ssh gets the lists of known hosts, and none of the keys beside them."""
    home = pwd.getpwuid(os.getuid()).pw_dir
    known_hosts = [f"{path}{suffix}" for path in ("/etc/ssh/ssh_", f"{home}/.ssh/") for suffix in _KNOWN_HOSTS]
    host_files = known_hosts if agent is None else [*known_hosts, agent]
    # The sandbox has /usr already.
    if (ssh := shutil.which("ssh")) is not None and not os.path.realpath(ssh).startswith("/usr/"):
        host_files.append(ssh)
    return bubblewrap.Sandbox(
        writable={os.path.realpath(directory): directory},
        host_files=host_files,
        knows_users=True,
        has_network=True,
    )


async def _communicate(
    argv: Sequence[str], directory: Path, environment: Mapping[str, str], descriptors: Sequence[int]
) -> str:
    process = await asyncio.create_subprocess_exec(
        *argv,
        pass_fds=descriptors,
        cwd=directory,
        env=environment,
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )
    try:
        out, err = await process.communicate()
    except BaseException:
        with contextlib.suppress(ProcessLookupError):
            process.kill()
        await process.wait()
        raise
    if process.returncode:
        raise Upstream(f"error fetching: {err.decode(errors='replace').strip()}")
    return out.decode(errors="replace")
