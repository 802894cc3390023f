"""Finding the processes that run replaced code."""

import shutil
import subprocess

from base.oldcode import deleted_code
from cli.host.doctor import updates


def test_a_process_is_named_once_its_program_is_replaced(tmp_path):
    program = tmp_path / "a program"
    shutil.copy("/bin/sh", program)
    command = [program, "-c", "echo; read line", tmp_path / "http/haproxy.cfg"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        process.stdout.readline()
        assert updates.HTTP_PROXY not in updates.old_code(0, tmp_path)
        program.unlink()
        for daemon, name in ((0, updates.HTTP_PROXY), (process.pid, "shoald")):
            findings = updates.check(daemon, tmp_path)
            assert f"the update of a program has not reached {name}" in [finding.what for finding in findings]


def test_a_monitor_is_not_named_for_the_python_that_an_upgrade_of_shoal_has_replaced(tmp_path, monkeypatch):
    program = tmp_path / "python3"
    shutil.copy("/bin/sh", program)
    command = [program, "-c", "echo; read line", "/worker/engine/runtime/zygote.py"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        process.stdout.readline()
        program.unlink()
        assert str(program) in updates.old_code(0, tmp_path)[updates.MONITORS]
        monkeypatch.setattr(updates.interpreter, "ROOT", str(tmp_path))
        assert str(program) not in updates.old_code(0, tmp_path).get(updates.MONITORS, ())


def test_shared_memory_data_and_generated_code_are_not_old_code():
    maps = (
        "1-2 rw-s 0 00:01 7 /dev/zero (deleted)\n2-3 r-xp 0 00:01 8 /memfd:crun (deleted)\n"
        "3-4 r--p 0 fe:00 9 /usr/lib/locale/archive (deleted)\n4-5 r-xp 0 00:00 0\n"
        "5-6 r-xp 0 fe:00 10 /usr/lib/libc.so.6\n6-7 r-xp 0 fe:00 11 /usr/lib/libssl.so.3 (deleted)\n"
    )
    assert deleted_code(maps) == {"/usr/lib/libssl.so.3"}
