"""What containers must not get from the daemon and its host."""

import os
import shlex
import sys
from pathlib import Path

import pytest

from tests.integration.shoald import running
from worker.engine.runtime.host import read_host

pytestmark = pytest.mark.root

SCORE = "/proc/self/oom_score_adj"


@pytest.mark.parametrize("score", [-500, 300])
def test_containers_and_execs_do_not_inherit_the_oom_score(score):
    """The installed unit protects the daemon with a score of -500."""
    if read_host().oom_score_adj_min > min(score, 0):
        pytest.skip("lowering the OOM score needs CAP_SYS_RESOURCE")
    with running(before=f"echo {score} > {SCORE}; ") as api:
        assert api.output("cat", SCORE) == "0\n"
        assert api.exec(api.run("default", "sleep", "1d"), "cat", SCORE) == (0, "0\n")
        assert api.exec(api.run("chosen", "sleep", "1d", host={"OomScoreAdj": 200}), "cat", SCORE) == (0, "200\n")
        assert Path(f"/proc/{api.pid}/oom_score_adj").read_text() == f"{score}\n"


UNIT = """
import os, resource, signal, sys
os.umask(0o077)
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR2])
signal.signal(signal.SIGQUIT, signal.SIG_IGN)
os.sched_setscheduler(0, os.SCHED_BATCH, os.sched_param(0))
os.nice(5)
os.sched_setaffinity(0, [min(os.sched_getaffinity(0))])
open("/proc/self/timerslack_ns", "w").write("1000000")
for limit, soft in (("FSIZE", 1 << 40), ("CPU", 10**6), ("STACK", 4 << 20), ("NOFILE", 2000)):
    limit = getattr(resource, f"RLIMIT_{limit}")
    resource.setrlimit(limit, (soft, resource.getrlimit(limit)[1]))
os.execvp("ionice", ["ionice", "-c", "3", *sys.argv[1:]])
"""
"""What a drop-in for shoald.service can set."""
STATE = """
grep -E '^(Umask|SigBlk|SigIgn|Cpus_allowed):' /proc/self/status; grep -E 'cpu time|file size|stack' /proc/self/limits
cut -d' ' -f19,41 /proc/self/stat; ionice -p $$; read slack </proc/$$/timerslack_ns; echo $slack
"""


def test_containers_and_execs_do_not_inherit_the_settings_of_the_unit(v1_44):
    """As under systemd, the daemon is not process 1."""
    plain = v1_44.output("sh", "-c", STATE)
    ignored = int(v1_44.output("grep", "SigIgn", "/proc/self/status").split()[1], 16)
    assert ignored & ~(0b11 << 31) == 0, "none but 32 and 33, which the C library reserves and posix_spawn ignores"
    unit = shlex.join([sys.executable, "-c", UNIT])
    with running(before=f'ip link set lo up; {unit} "$0" -m daemon.main "$@"; exit; ') as api:
        assert api.output("sh", "-c", STATE) == plain
        assert api.exec(api.run(), "sh", "-c", STATE) == (0, plain)
        assert api.output("sh", "-c", "ulimit -n") == "2000\n", "limits above the kernel's defaults are passed on"
        last = max(os.sched_getaffinity(0))
        assert f"Cpus_allowed_list:\t{last}\n" in api.output("cat", "/proc/self/status", host={"CpusetCpus": str(last)})


def test_a_ulimit_of_zero_is_applied(v1_44):
    limits = [{"Name": name, "Soft": 0, "Hard": 0} for name in ("core", "memlock")]
    container = v1_44.run(host={"Ulimits": limits})
    assert v1_44.exec(container, "grep", "-cE", "(core file size|locked memory) +0 +0", "/proc/1/limits") == (0, "2\n")
    assert v1_44.exec(container, "sh", "-c", "ulimit -c; ulimit -l") == (0, "0\n0\n")
    if read_host().cgroup_version == 1:
        swappiness = "/sys/fs/cgroup/memory/memory.swappiness"
        assert v1_44.output("cat", swappiness, host={"MemorySwappiness": 0}) == "0\n"


def test_the_host_network_exposes_no_mounts_below_the_hosts_sys():
    """systemd mounts bpffs, debugfs and others there."""
    with running(before="mount -t tmpfs below-sys /sys/kernel; ") as api:
        mounts = api.output("cat", "/proc/self/mounts", host={"NetworkMode": "host"})
        assert "below-sys" not in mounts
        assert "sysfs /sys sysfs ro," in mounts
        assert "shoal0" in api.output("ls", "/sys/class/net", host={"NetworkMode": "host"})
