"""Starts the longest test files first, so that no worker of pytest-xdist ends long after the others.

By itself, pytest-xdist starts the files with the most tests first, and most long files have few.
"""

from __future__ import annotations

import pytest

LONGEST = """
e2e/networking/test_failover e2e/orchestration/test_service_faults e2e/volumes/test_volumes
e2e/cluster/test_release_upgrade e2e/cluster/test_swarm e2e/orchestration/test_service_fields
e2e/networking/test_network e2e/networking/test_fault_combinations e2e/engine/test_survival e2e/cluster/test_swarm_api
e2e/volumes/test_ordinary_commands e2e/cluster/test_background_tasks e2e/cluster/test_manager_faults
e2e/cluster/test_managers e2e/orchestration/test_service_images e2e/engine/test_full_disk e2e/engine/test_user_namespace
e2e/networking/test_https e2e/cluster/test_observing e2e/test_compose e2e/networking/test_acme
e2e/volumes/test_site_restore e2e/orchestration/test_deploy e2e/cluster/test_get_started
integration/daemon/test_web_ui integration/builds/test_buildx integration/swarm/test_deploy
integration/runtime/test_runtime integration/builds/test_project_dockerfiles integration/volumes/test_copy_faults
integration/volumes/test_backups integration/daemon/test_install integration/volumes/test_random_changes
integration/daemon/test_doctor integration/swarm/test_silent_failures
unit/lab/test_second_try unit/manager/test_convergence unit/manager/test_recovery unit/release/test_wire_names
unit/manager/test_swarm unit/manager/test_overview unit/manager/test_loop_failures unit/release/test_version
unit/manager/test_boundary_values unit/daemon/test_forced_cluster unit/agent/test_reconcile
"""


def pytest_configure(config: pytest.Config) -> None:
    config.option.loadscopereorder = False


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if hasattr(config, "workerinput"):
        ranks = {f"tests/{name}.py": rank for rank, name in enumerate(LONGEST.split())}
        items.sort(key=lambda item: ranks.get(item.nodeid.partition("::")[0], len(ranks)))
