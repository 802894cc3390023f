"""The host's /dev/null as the input of containers' processes, without a way to its owner.

crun gives a process's standard streams to the process's user, and does not spare /dev/null: after `docker exec -u 1000`
that user of the host could take the device away from all others. Nobody can change an owner through a read-only mount.
The mount has a namespace of its own: there the device's path is /dev/null, and containers see this path.

Standard library only, like all of the zygote.
"""

import _thread
import contextlib
import ctypes
import os

from base.libc import check, libc

_BIND, _REMOUNT, _RDONLY, _REC, _PRIVATE = 4096, 32, 1, 16384, 1 << 18
_DETACH = 2
_PATH = b"/sys"
"""Every host has this directory. The namespace sees another one there."""


def open_null_device() -> int:
    """A descriptor of the device: of the bare one on a host that allows no mounts."""
    with contextlib.suppress(OSError):
        if os.stat("/dev/null").st_uid != 0:  # an earlier release has given it away
            os.chown("/dev/null", 0, 0)
            os.chmod("/dev/null", 0o666)
    descriptors: list[int] = []
    done = _thread.allocate_lock()  # not `threading`: its work after each fork would cost a monitor 180 KB

    def work() -> None:
        try:
            _open_guarded(descriptors)
        finally:
            done.release()

    done.acquire()
    _thread.start_new_thread(work, ())  # only this thread changes its namespace
    done.acquire()
    return descriptors[0] if descriptors else os.open("/dev/null", os.O_RDWR | os.O_CLOEXEC)


def _open_guarded(descriptors: list[int]) -> None:
    namespace = -1
    try:
        os.unshare(os.CLONE_NEWNS)
        namespace = os.open("/proc/thread-self/ns/mnt", os.O_RDONLY | os.O_CLOEXEC)  # stays open: so the mount stays
        _mount(b"none", b"/", _REC | _PRIVATE)
        _mount(b"tmpfs", _PATH, 0, b"tmpfs")
        os.chdir(_PATH)
        os.mkdir("dev")
        os.close(os.open("dev/null", os.O_CREAT | os.O_CLOEXEC))
        _mount(b"/dev/null", b"dev/null", _BIND)
        _mount(b"/dev/null", b"dev/null", _BIND | _REMOUNT | _RDONLY)
        _call_libc("pivot_root", b".", b".")
        _call_libc("umount2", b".", _DETACH)
        device = os.open("/dev/null", os.O_RDWR | os.O_CLOEXEC)
    except OSError:
        if namespace >= 0:  # it may still have all mounts of the host, and would keep their disks busy
            os.close(namespace)
        return
    descriptors.append(device)


def _mount(source: bytes, target: bytes, flags: int, kind: bytes | None = None) -> None:
    _call_libc("mount", source, target, kind, ctypes.c_ulong(flags), None)


def _call_libc(name: str, *arguments: object) -> None:
    check(getattr(libc, name)(*arguments), name)
