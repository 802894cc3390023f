"""Services that are renamed with `shoal deploy --prune`. `python -m tests.simulation.system.renames CASE` plays one
case, in a process of its own, and prints the violations that the checkers have found."""

import contextlib
import sys
from dataclasses import replace

from tests.simulation.system.cases import play_troubled_case
from tests.simulation.system.directories import SEED
from tests.simulation.system.project import STACK, Project, Service

PRIORITY = "shoal.http.priority"
CASES = {}


def case(function):
    CASES[function.__name__] = function
    return function


def _web(name, **settings):
    return Service(name, "web", replicas=2, **settings)


def _db(name):
    return Service(name, "db", volume="data", dataset="rows")


async def _deploy(user, *services, options=(), status=0, accident=None):
    user.world.project = Project(services)
    command = await user.deploy("--prune", *options, accident=accident)
    assert command.status == status, command.output
    return command.output


async def _specs(world):
    services = await world.inspect("/services")
    return {service["Spec"]["Name"].removeprefix(f"{STACK}_"): service["Spec"] for service in services}


def _is_served(world):
    """Whether every node's proxy has a running task for the site."""
    running = {container.name for container in world.containers() if container.serving}
    return all(
        any(task.serving and task.name in running for service in host.networks.routed() for task in service.tasks)
        for host in world.hosts.values()
    )


@contextlib.asynccontextmanager
async def _no_outage(world):
    gaps = []

    async def watch():
        while True:
            if not _is_served(world):
                gaps.append(world.now_s)
            await world.sleep(0.1)

    watcher = world.user.spawn(watch())
    yield
    await world.sleep(15)
    watcher.cancel()
    assert not gaps, f"the site was down from {gaps[0]:.1f} s to {gaps[-1]:.1f} s"


@case
async def site_is_served_during_a_rename_and_its_rollback(user):
    world = user.world
    await _deploy(user, _web("web", has_admin=True), _db("db"))
    async with _no_outage(world):
        output = await _deploy(user, _web("www", has_admin=True), _db("pg"))
        assert "shop_db: is removed before shop_pg can start" in output
        assert "shop_web: is removed before" not in output
        specs = await _specs(world)
        assert specs.keys() == {"www", "pg"}
        assert PRIORITY not in specs["www"]["Labels"]
        assert (await user.rollback()).status == 0
    specs = await _specs(world)
    assert specs.keys() == {"web", "db"}
    assert PRIORITY not in specs["web"]["Labels"]


@contextlib.asynccontextmanager
async def _after_a_failed_rename(user, *options):
    world = user.world
    await _deploy(user, _web("web"))
    before = world.containers("shop_web")
    async with _no_outage(world):
        await _deploy(user, _web("www", build=2, broken=True), options=options, status=1)
        assert world.containers("shop_web") == before
        yield
    (spec,) = (await _specs(world)).values()
    assert PRIORITY not in spec["Labels"]


@case
async def failed_rename_is_corrected(user):
    async with _after_a_failed_rename(user):
        command = await user.world.shoal("deploy", "--dry-run")
        assert "shop_web: has a higher priority, and gets the requests of shop_www" in command.output
        await _deploy(user, _web("www", build=3))


@case
async def failed_rename_is_corrected_under_a_third_name(user):
    async with _after_a_failed_rename(user):
        plan = await _deploy(user, _web("front", build=3))
        assert plan.index("remove service shop_www") < plan.index("create service") < plan.index("service shop_web")


@case
async def failed_rename_is_undone_in_the_file(user):
    async with _after_a_failed_rename(user):
        await _deploy(user, _web("web"))


@case
async def failed_rename_is_rolled_back(user):
    async with _after_a_failed_rename(user):
        assert (await user.rollback()).status == 0


@case
async def failed_rename_is_atomic(user):
    async with _after_a_failed_rename(user, "--atomic"):
        assert (await _specs(user.world)).keys() == {"web"}


@case
async def service_with_the_same_port_returns(user):
    world = user.world
    await _deploy(user, _web("web", port=8080))
    output = await _deploy(user, _web("www", port=8080, build=2, broken=True), status=1)
    assert "they publish the same port. Expect an outage" in output
    assert "shop_web was restored" in output
    assert (await _specs(world)).keys() == {"web"}
    assert _is_served(world)


@case
async def service_on_the_port_of_the_proxy_goes_first(user):
    await _deploy(user, Service("traefik", "worker", port=80))
    assert "the managers do not accept both at once" in await _deploy(user, _web("web"))
    assert (await _specs(user.world)).keys() == {"web"}


@case
async def service_without_the_new_protection_goes_first(user):
    await _deploy(user, _web("web"))
    assert "because it lacks the new access control" in await _deploy(user, _web("www", has_admin=True))


@case
async def healthy_successor_gets_the_requests_although_another_service_fails(user):
    await _deploy(user, _web("web"), Service("mail", "worker"))
    await _deploy(user, _web("www"), Service("mail", "worker", build=2, broken=True), status=1)
    await user.world.sleep(10)
    assert (await _specs(user.world)).keys() == {"www", "mail"}
    assert _is_served(user.world)


@case
async def old_site_stays_with_its_restored_backend(user):
    await _deploy(user, _web("web"), Service("api", "worker"))
    await _deploy(user, _web("www"), Service("backend", "worker", build=2, broken=True), status=1)
    assert {"web", "api"} <= (await _specs(user.world)).keys()


@case
async def internal_service_that_starts_first_stays_if_its_successor_fails(user):
    await _deploy(user, _web("web"), Service("api", "worker", order="start-first"))
    before = user.world.containers("shop_api")
    await _deploy(user, _web("web"), Service("backend", "worker", order="start-first", build=2, broken=True), status=1)
    assert user.world.containers("shop_api") == before


@case
async def removed_service_makes_room_for_one_that_grows(user):
    gigabyte = 1 << 30
    old = Service("old", "worker", node="m1", memory=2 * gigabyte)
    await _deploy(user, _web("web"), old, Service("app", "worker", node="m1"))
    await _deploy(user, _web("web"), Service("app", "worker", node="m1", memory=2 * gigabyte + gigabyte // 2))


@case
async def service_that_does_not_return_is_named(user):
    await _deploy(user, _web("web"), Service("mail", "worker"))
    broken = Service("mailer", "worker", build=2, broken=True)
    output = await _deploy(user, _web("web"), broken, Service("cache", "worker"), status=1)
    assert "shop_mail was removed, and is not restored" in output


@case
async def detached_rename_creates_the_site_before_the_database(user):
    world = user.world
    await _deploy(user, _db("db"), _web("web"))
    world.project, user.deployed = Project((_db("pg"), _web("www"))), None
    command = await world.shoal("deploy", "--prune", "--detach")
    assert "shop_web: is removed at once because of --detach" in command.output
    services = sorted(await world.inspect("/services"), key=lambda service: service["CreatedAt"])
    assert [service["Spec"]["Name"] for service in services] == ["shop_www", "shop_pg"]


@case
async def client_dies_while_the_old_database_stops(user):
    world, removals = user.world, []
    await _deploy(user, _web("web"), _db("db"))

    def kill_after_removal(command, request):
        if request.startswith("DELETE") and "/services/" in request:
            removals.append(world.now_s)
        if removals and world.now_s > removals[0] + 1:
            command.kill()

    async with _no_outage(world):
        await _deploy(user, _web("www"), _db("pg"), status=None, accident=kill_after_removal)
        assert (await _specs(world)).keys() == {"web", "www"}
        await world.sleep(33)  # the lock has expired, and the leader has not taken over yet
        for words in (["--all"], [STACK]):
            assert "it has removed shop_db, and has not created shop_pg" in (await world.shoal("status", *words)).output
        await world.sleep(90)
        assert "The deployment of shop has failed" in world.receivers.hook.messages[-1].text
        assert "db" in await _specs(world)
        await _deploy(user, _web("www"), _db("pg"))
    assert (await _specs(world)).keys() == {"www", "pg"}
    assert "interrupted" not in (await world.shoal("status", "--all")).output


@case
async def a_rename_during_a_canary_gets_a_warning(user):
    await _deploy(user, _web("web", canary=True))
    assert "without a canary" not in await _deploy(user, _web("web", canary=True, build=2))
    plan = await _deploy(user, _web("www", canary=True, build=2))
    assert "shop_www: is a new service, so all its tasks get this version without a canary" in plan


@case
async def recovery_chooses_the_replica_that_exists(user):
    world, database = user.world, replace(_db("db"), moves=True, backed_up=True)
    await _deploy(user, _web("web"), database)
    for count in (2, 1):
        await world.docker("service", "scale", "--detach", f"{database.full_name}={count}")
        await world.until_quiet()
        await world.sleep(10)
        await user.back_up(database)
    database = replace(database, name="pg")
    await _deploy(user, _web("web"), database)
    await world.shoal("rm", STACK, "--yes")
    await world.sleep(20)
    await _deploy(user, _web("web"), database)
    await world.sleep(70)
    home = world.containers(database.full_name)[0].host
    user.power_off(home)
    await world.sleep(30)
    for words in (["failover", "--dry-run"], ["restore", "--replace"]):
        command = await user.return_to_older_data(database, *words)
        assert command.status == 0, command.output


def _handover(**settings):
    """The service `db` goes on without data, and a new one gets its volume."""
    return _web("web"), Service("db", "worker", **settings), _db("pg")


def _writers(world):
    return sorted(container.service for container in world.containers() if container.role == "db")


async def _hand_over(user, *options, **settings):
    user.world.project, user.deployed = Project(_handover(**settings)), None
    command = await user.world.shoal("deploy", "--timeout=90", *options)
    await user.world.sleep(40)
    return command


@case
async def a_handover_with_detach_waits_for_the_update(user):
    await _deploy(user, _web("web"), _db("db"))
    for order in ("stop-first", "start-first"):
        command = await _hand_over(user, "--detach", order=order, build=2, broken=True)
        assert (command.status, _writers(user.world)) == (1, ["shop_db"]), command.output
    # With start-first, the worker would not replace a task that listens.
    command = await _hand_over(user, "--detach", order="stop-first")
    assert (command.status, _writers(user.world)) == (0, ["shop_pg"]), command.output


@case
async def a_handover_waits_for_a_canary(user):
    world = user.world
    await _deploy(user, _web("web"), Service("db", "worker", volume="data", replicas=2, node="m1"))
    world.project = Project(_handover(replicas=2, node="m1", canary=True))
    user.deployed = None
    assert (await world.shoal("deploy", "--service", "db", "--allow-empty-volumes")).status == 0
    # The spec has lost the volume, and a task still has it.
    command = await world.shoal("deploy", "--timeout=30")
    assert "whose other tasks keep it during a canary" in command.output, command.output
    assert (await world.shoal("promote", "shop_db")).status == 0
    await world.sleep(40)
    command = await world.shoal("deploy", "--timeout=90")
    assert (command.status, _writers(world)) == (0, ["shop_pg"]), command.output


@case
async def a_selection_prunes_no_service_whose_successor_it_leaves_out(user):
    world, worker = user.world, Service("mail", "worker")
    await _deploy(user, _web("web"), _db("db"), worker, Service("old", "worker"))
    world.project, user.deployed = Project((_web("www"), _db("pg"), worker)), None
    command = await world.shoal("deploy", "--prune", "--service", "mail")
    assert "shop_db: is not removed yet, because shop_pg may replace it" in command.output, command.output
    assert (await _specs(world)).keys() == {"web", "db", "mail"}


@case
async def a_worker_with_the_same_volume_does_not_replace_a_site(user):
    world, web, worker = (
        user.world,
        Service("web", "web", volume="uploads"),
        Service("mail", "worker", volume="uploads"),
    )
    await _deploy(user, web, worker)
    world.project, user.deployed = Project((replace(web, name="site"), replace(worker, name="mailer"))), None
    command = await world.shoal("deploy", "--prune", "--service", "mailer")
    assert command.status == 1, command.output
    assert "web" in await _specs(world), command.output


if __name__ == "__main__":
    sys.exit(play_troubled_case(CASES[sys.argv[1]], SEED))
