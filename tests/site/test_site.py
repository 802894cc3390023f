"""Real programs serve a client while faults are applied, and no acknowledged row is lost."""

import os
import re
import time
from collections.abc import Sequence

import pytest

from daemon import VERSION
from lab.lab import running
from tests import releases
from tests.failures import LimitExceeded
from tests.site import images, packages, results
from tests.site.deployment import (
    BUILTIN,
    DEADLINE_S,
    MANAGERS,
    NODES,
    WORKERS,
    Site,
    deployed_site,
    image_names,
)
from tests.site.faults import FAULTS, HTTPS_FAULTS, Fault, rolling_update
from tests.site.upgrade import ContainerWithNetworkId, Team

pytestmark = [pytest.mark.root, pytest.mark.e2e, pytest.mark.timeout(1800)]
LAB = f"{os.environ.get('SHOAL_TEST_RUN', f't{os.getpid()}')}-site"
ONLY = os.environ.get("SHOAL_SITE_FAULTS", "")
"""A regular expression that selects faults by name."""


def test_site_under_faults_short_form(capsys: pytest.CaptureFixture[str]) -> None:
    run_site("nginx", [fault for fault in FAULTS if not fault.full_only], capsys)


@pytest.mark.skipif(not packages.has_micromamba(), reason="micromamba is missing: it fetches Traefik from conda-forge")
def test_site_under_faults_full_form(capsys: pytest.CaptureFixture[str]) -> None:
    run_site("traefik", FAULTS, capsys)


def test_site_under_faults_full_form_with_https(capsys: pytest.CaptureFixture[str]) -> None:
    run_site(BUILTIN, HTTPS_FAULTS, capsys)


def test_site_under_faults_full_form_with_wireguard_and_a_worker_behind_nat(capsys: pytest.CaptureFixture[str]) -> None:
    run_site("nginx", FAULTS, capsys, wireguard=True)


def test_an_upgrade_from_the_last_release_restarts_no_task(tmp_path, capsys: pytest.CaptureFixture[str]) -> None:
    def versions(site: Site) -> set[str]:
        return {node["Description"]["Engine"]["EngineVersion"].partition("+")[0] for node in site.get("/nodes")}

    def processes(site: Site) -> set[str]:
        state = ("inspect", "--format={{.Id}} {{.State.StartedAt}}")
        found = [(node, container) for node in NODES for container in site.docker("ps", "-q", node=node).split()]
        return {site.docker(*state, container, node=node) for node, container in found}

    (tree := tmp_path / "release").mkdir()
    program = releases.unpack(releases.RELEASES[0], tree)
    images.build_missing(image_names(BUILTIN))
    with running(LAB, managers=len(MANAGERS), workers=len(WORKERS), timeout_s=DEADLINE_S) as lab:
        for node in NODES:
            releases.install(lab, node, program)
        with deployed_site(lab, BUILTIN) as site:
            assert versions(site) == {releases.RELEASES[0].version}
            team = Team(site, tmp_path, tree)
            team.store_values_and_add_members()
            container = ContainerWithNetworkId(site)
            site.wait_recovered()

            before, start, leader = processes(site), time.monotonic(), site.leader()
            for node in sorted(NODES, key=lambda node: node == leader):
                if node == leader:  # it is the last node with the old release
                    team.deploy_with_each_client()
                lab.stop(node)
                lab.start(node)
                site.wait_recovered()
            site.wait(lambda: versions(site) == {VERSION}, "all nodes to report this release")
            team.deploy_with_each_client()
            assert processes(site) == before
            team.check_values()
            container.check_restart()

            rolling_update(site)
            site.wait_recovered()
            site.client.stop()
            cost = results.impact(site.client.completed(), start, time.monotonic())
            rows = check_data(site, "after the upgrade")
            with capsys.disabled():
                print(results.table([("upgrade, and a rolling update", time.monotonic() - start, cost)]))
                print(f"all {rows} acknowledged rows are stored exactly once")
            if exceeded := cost.exceeded(results.Limit(failed=0)):
                raise LimitExceeded("\n".join(exceeded))


def run_site(proxy: str, faults: Sequence[Fault], capsys: pytest.CaptureFixture[str], wireguard: bool = False) -> None:
    faults = [fault for fault in faults if re.search(ONLY, fault.name) and fault.proxy in ("", proxy)]
    assert faults, f"no fault of this form matches SHOAL_SITE_FAULTS={ONLY}"
    images.build_missing(image_names(proxy))
    periods: list[tuple[Fault, float, float]] = []
    behind_nat = WORKERS[-1:] if wireguard else ()
    with (
        running(LAB, managers=len(MANAGERS), workers=len(WORKERS), timeout_s=DEADLINE_S, behind_nat=behind_nat) as lab,
        deployed_site(lab, proxy, wireguard=wireguard) as site,
    ):
        try:
            for fault in faults:
                start = time.monotonic()
                try:
                    fault.apply(site)
                    site.wait_recovered()
                finally:
                    periods.append((fault, start, time.monotonic()))
                check_data(site, fault.name)
        finally:
            site.client.stop()
            requests = site.client.completed()
            costs = [(fault, end - start, results.impact(requests, start, end)) for fault, start, end in periods]
            with capsys.disabled():
                print(f"\nsite test with {proxy}{' and WireGuard' * wireguard}")
                print(results.table((fault.name, duration_s, cost) for fault, duration_s, cost in costs))
        acknowledged = check_data(site, "at the end")
        with capsys.disabled():
            print(f"all {acknowledged} acknowledged rows are stored exactly once")
        for node in NODES:
            _, found, rest = lab.log(node).read_text(errors="replace").partition("Traceback (most recent call last)")
            assert not found, f"the log of {node} has a traceback{rest[:4000]}"
        for fault, _, cost in costs:
            assert not cost.wrong_responses(fault.limit), f"{fault.name}: {cost.summary}"
        # Last, because only this failure gets a second try.
        exceeded = [f"{fault.name}: {problem}" for fault, _, cost in costs for problem in cost.exceeded(fault.limit)]
        if exceeded:
            raise LimitExceeded("\n".join(exceeded))


def check_data(site: Site, when: str) -> int:
    """Fail if a row is lost or duplicated, or if two servers shared the volume. Returns the number of rows checked."""
    requests = site.client.completed()  # before the query: the client may still be writing
    problems = results.row_problems(requests, site.stored_rows()) + results.overlaps(site.database_runs())
    assert not problems, f"{when}: {'; '.join(problems)}"
    return sum(not request.error for request in requests)
