"""Which logs of removed tasks are deleted."""

from api.types.logsearch import LoggedTask
from worker.tasklogs.retention import LOGS_MAX, KeptLog, Limits, bytes_to_free, select_surplus

GIB = 2**30


def kept(service, time, size=10, failed=False):
    name = f"{service}{time}"
    task = LoggedTask(container_id=name, task_id=name, name=name, service_id="", service=service, failed=failed)
    return KeptLog(task, time, size)


def deleted(logs, max_bytes=GIB, lacking=0, age=10**6, now=100):
    return [log.task.name for log in select_surplus(logs, Limits(age, max_bytes), now, lacking)]


def test_old_logs_are_deleted():
    assert deleted([kept("a", 1, failed=True), kept("a", 60)], age=50) == ["a1"]


def test_the_largest_service_loses_its_oldest_logs_but_not_its_first_failure():
    logs = [kept("quiet", 1), kept("loud", 2), *(kept("loud", time, failed=True) for time in range(3, 8))]
    assert deleted(logs, max_bytes=70) == []
    assert deleted(logs, max_bytes=30) == ["loud2", "loud4", "loud5", "loud6"]
    assert len(deleted(logs, max_bytes=0)) == len(logs)


def test_the_number_of_logs_is_limited():
    logs = [kept("loop", time, failed=True) for time in range(1, LOGS_MAX + 2)]
    assert deleted([kept("large", 0, size=GIB // 2), *logs]) == ["loop2", "loop3"]


def test_logs_give_way_on_a_nearly_full_disk():
    assert (bytes_to_free(2 * GIB, 10 * GIB), bytes_to_free(6 * GIB, 1000 * GIB)) == (0, 0)
    assert bytes_to_free(GIB - 15, 10 * GIB) == 15
    assert deleted([kept("a", time) for time in (1, 2, 3)], lacking=15) == ["a1", "a2"]
