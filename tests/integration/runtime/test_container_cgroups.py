"""What the daemon reads from a container's cgroup. tests/hosts repeats it with cgroup v2."""

import pytest

from tests.integration.shoald import Api
from tests.support import container_cgroups

pytestmark = pytest.mark.root


def test_stats_and_updates_cover_child_cgroups(newest: Api) -> None:
    container_cgroups.check_child_cgroups_count(newest)


def test_an_oom_kill_is_reported_while_the_container_runs(newest: Api) -> None:
    container_cgroups.check_oom_kill_is_reported_at_once(newest)


def test_each_oom_kill_has_an_event(newest: Api) -> None:
    container_cgroups.check_a_fatal_oom_kill_after_another_is_reported(newest)
