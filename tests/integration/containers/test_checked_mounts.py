"""A daemon below a seccomp filter that refuses the new mount API: crun makes all mounts, and the engine checks them."""

import shlex

import pytest

from tests.integration.containers.test_attached_mounts import run_with_links
from tests.integration.shoald import running

pytestmark = pytest.mark.root

REFUSE = """
import ctypes, errno, os, sys
library = ctypes.CDLL("libseccomp.so.2")
library.seccomp_init.restype = ctypes.c_void_p
context = ctypes.c_void_p(library.seccomp_init(0x7FFF0000))
NO_NEW_PRIVILEGES = 3
library.seccomp_attr_set(context, NO_NEW_PRIVILEGES, 0)
number = library.seccomp_syscall_resolve_name(sys.argv[1].encode())
assert library.seccomp_rule_add_array(context, 0x50000 | errno.ENOSYS, number, 0, None) == 0
assert library.seccomp_load(context) == 0
os.execv(sys.executable, [sys.executable, "-m", "daemon.main", *sys.argv[2:]])
"""


@pytest.fixture(scope="module", params=["mount_setattr", "move_mount"])
def api(request):
    with running(before=f'ip link set lo up; exec "$0" -c {shlex.quote(REFUSE)} {request.param} "$@"; ') as started:
        yield started


def test_a_read_only_bind_works(api, tmp_path):
    output = run_with_links(api, {"b/l": "/b"}, "touch /b/file", Binds=[f"{tmp_path}:/b:ro"])
    assert output == "touch: /b/file: Read-only file system\n"


def test_a_container_whose_bind_stayed_writable_does_not_start(api, tmp_path):
    (tmp_path / "l").symlink_to("/dev/shm")
    with pytest.raises(AssertionError, match="/b/l cannot be mounted read-only"):
        run_with_links(api, {"b/l": "/b"}, "touch /b/written", Binds=[f"{tmp_path}:/b/l:ro"])
    assert not (tmp_path / "written").exists()


def test_a_container_with_a_mount_over_proc_does_not_start(api, tmp_path):
    (tmp_path / "l").symlink_to("/proc/1/task")
    with pytest.raises(AssertionError, match="/proc"):
        api.output("touch", "/v/written", host={"Binds": [f"{tmp_path}:/v", f"{tmp_path}:/v/l"]})
    assert not (tmp_path / "written").exists()
