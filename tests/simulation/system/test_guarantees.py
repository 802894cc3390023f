"""The guarantees hold in fixed random sequences, and the checkers find what an earlier release got wrong."""

import shutil
from contextlib import closing

import pytest

from lab.paths import ROOT
from tests.releases import V0_3_1, unpack
from tests.simulation.system import dataloss, directories, drains
from tests.simulation.system.processes import ForkServer, play, simulate

SEEDS = (1, 2, 3, 4, 5, 7, 8, 9, 10, 11, 3005, 3016)
"""The last two also draw the steps with `since=3000`."""
FOUND_IN_0_3_1 = {
    "one writer": "--seed 24 --steps rename_service:73085434",
    "data stays": "--seed 17 --steps rename_volume:1056111127",
    "success is true": "--seed 5 --steps change_secret:990598696 change_secret:346521436",
    "no side effects": "--seed 6 --steps docker_scale:797974269",
    "old until new": "--seed 24 --steps full_disk:23",
    "spread": "--seed 28 --steps docker_scale:679580400 new_build:490292265",
    "access rules hold": "--seed 14 --steps toggle_admin_page:250759716",
    "convergence": "--seed 6 --steps clock_step:10",
    "outages are sent": "--seed 23 --steps toggle_hanging_job:555146385",
}
"""For each checker, a short sequence that violates its guarantee in that release."""

SWITCH = "--seed 17 --steps switch_to_second_database"
FOUND_BY_SEARCH = {
    "failover to a drained node": "--seed 2076",
    "rename of a service and its volume": "--seed 17 --steps rename_service_and_volume:1 deploy:1",
    "rollback across the rename of an anonymous volume": "--seed 17 --steps rename_with_anonymous_volume:1",
    "scaling during a failing update": "--seed 6 --steps change_during_bad_update:1",
    "a new label during a failing update": "--seed 6 --steps change_during_bad_update:5",
    "rollback after a change during a failing update and a drain": (
        "--seed 3035 --steps change_during_bad_update:1006131356 toggle_drain:482264996 wait:873696570 "
        "rollback:820832261"
    ),
    "scaling and a restart after a rollback": "--seed 6 --steps new_build:1 rollback:1 shoal_scale:1 shoal_restart:1",
    "a new host fetches a build through WireGuard": "--seed 4253 --steps wireguard:970825704 replace_worker:103498462",
    "a deployment that stops one service on a volume and starts another": f"{SWITCH}:1",
    "the same without waiting": f"{SWITCH}:19",
    "the same with shoal scale": f"{SWITCH}:14",
    "the same with docker service scale": f"{SWITCH}:3",
    "a running service gets the volume of another": "--seed 17 --steps give_volume_to_running_service:1 rollback:1",
    "a renamed service and volume, whose old name stays": (
        "--seed 8061 --steps rename_volume:741831963 hand_volume_over:803863580"
    ),
    "a service that gives up its volume fails on another node": (
        "--seed 8100 --steps move_volume:950101445 hand_volume_over:403933774"
    ),
    "a renamed service and volume, with a new build and a new variable": (
        "--seed 9111 --steps rename_service_and_volume:1038856380 rollback:508674259 change_variable:807647876"
    ),
    "a database is removed, and returns as a new one": (
        "--seed 17 --steps rename_service_and_volume:1 add_or_remove_service:12 add_or_remove_service:1"
    ),
    "a database is removed by a rollback, and returns as a new one": "--seed 10286",
    "an update fails before its deployment with --detach has ended": (
        "--seed 10276 --steps change_during_bad_update:397785230 toggle_admin_page:937861524 "
        "toggle_admin_page:2622632 rollback:132304554"
    ),
    "a worker is lost during its drain, and its database fails over": "--seed 10304",
    "a rollback while docker's own is under way": "--seed 7007",
    "a site that crashes without a quorum": "--seed 4099",
}

WORSENING = {
    "the main route": "--seed 6 --steps failing_route:2",
    "a named route": "--seed 6 --steps failing_route:11",
    "a service without a route": "--seed 6 --steps failing_replicas:1",
}

DISASTERS = {
    "a new build that only the automatic backup has": (
        "--seed 6 --steps back_up:1 back_up_site:1 new_build:1 lose_all_hosts:1 rollback:1 deploy:1"
    ),
    "a rename after the last backup of the volume": (
        "--seed 17 --steps back_up:1 back_up_site:1 rename_service:73085434 lose_all_hosts:2 rollback:1"
    ),
}


@pytest.mark.parametrize("seed", SEEDS)
def test_random_sequences_keep_every_guarantee(seed):
    done = simulate(f"--seed={seed}", "--output")
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("guarantee", FOUND_IN_0_3_1)
def test_a_sequence_that_violated_a_guarantee_keeps_it(guarantee):
    done = simulate(*FOUND_IN_0_3_1[guarantee].split(), "--output")
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("words", FOUND_BY_SEARCH.values(), ids=FOUND_BY_SEARCH)
def test_a_sequence_that_a_search_found_keeps_every_guarantee(words):
    done = simulate(*words.split(), "--output")
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("words", WORSENING.values(), ids=WORSENING)
def test_a_fault_that_worsens_improves_and_returns_is_sent_each_time(words):
    done = simulate(*words.split(), "--output")
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("words", DISASTERS.values(), ids=DISASTERS)
def test_the_site_returns_after_the_loss_of_all_hosts(words):
    done = simulate(*words.split(), "--output")
    assert done.returncode == 0, done.stdout + done.stderr
    assert "restored shop_dbdata on" in done.stdout


@pytest.fixture(scope="module")
def release_0_3_1(tmp_path_factory):
    tree = tmp_path_factory.mktemp("release")
    unpack(V0_3_1, tree)
    shutil.copytree(ROOT / "tests/simulation/system", tree / "tests/simulation/system")
    (tree / "tests/__init__.py").touch()
    for file in (tree / "tests/simulation/system").glob("*.py"):  # that module has moved since
        file.write_text(file.read_text().replace("cli.swarm.common.compose", "cli.swarm.deploy.compose"))
    with closing(ForkServer(tree)) as server:
        yield server


@pytest.mark.parametrize("guarantee", FOUND_IN_0_3_1)
def test_each_checker_finds_its_fault_in_release_0_3_1(release_0_3_1, guarantee):
    done = simulate("--until", guarantee, *FOUND_IN_0_3_1[guarantee].split(), server=release_0_3_1)
    assert f": {guarantee}: " in done.stdout, done.stdout + done.stderr


@pytest.mark.parametrize("case", dataloss.CASES)
def test_the_checker_finds_a_start_after_rows_were_deleted(case):
    done = play(dataloss, case)
    assert done.stdout.startswith("data stays: "), done.stdout + done.stderr
    assert f"starts on {dataloss.CASES[case]} volume shop_data, and no volume has its last row" in done.stdout


@pytest.mark.parametrize("case", directories.CASES)
def test_a_service_stays_with_its_directory(case):
    done = play(directories, case)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("case", drains.CASES)
def test_a_drained_worker_is_reported_only_while_a_database_needs_it(case):
    done = play(drains, case)
    assert done.returncode == 0, done.stdout + done.stderr


def test_a_seed_gives_the_same_run_each_time():
    words = ["--seed=3", "--verbose", "--steps", "new_build:1", "power_loss:2", "rollback:3"]
    # Two runs of one server have their objects at the same addresses, which would hide an order that depends on them.
    with closing(ForkServer()) as other:
        first, second = simulate(*words), simulate(*words, server=other)
    assert "script/lab kill --host" in first.stderr
    assert first.stderr == second.stderr
