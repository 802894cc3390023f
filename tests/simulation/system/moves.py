"""One deployment gives a published port or a host name to another service of the stack.
`python -m tests.simulation.system.moves CASE` plays one case."""

import sys
from dataclasses import replace

from tests.simulation.system.cases import play_troubled_case
from tests.simulation.system.directories import SEED
from tests.simulation.system.project import SITE, STACK, Service
from tests.simulation.system.renames import _deploy, _no_outage, _specs

APP = Service("app", "web", replicas=1, host="", order="start-first")
FRONT = replace(APP, name="front", depends_on=("app",))
CASES = {}


def case(function):
    CASES[function.__name__] = function
    return function


async def _owners(world):
    """By port and host name, the service that has it."""
    owners = {}
    for name, spec in (await _specs(world)).items():
        assert "shoal.http.priority" not in spec["Labels"]
        ports = [port["PublishedPort"] for port in spec["EndpointSpec"].get("Ports") or ()]
        owners |= dict.fromkeys(filter(None, (*ports, spec["Labels"].get("shoal.http.host"))), name)
    return owners


async def _roll_back(world):
    command = await world.shoal("rollback", STACK)
    assert command.status == 0, command.output


@case
async def a_port_moves_to_a_new_service_and_back(user):
    await _deploy(user, replace(APP, port=8080, port_address="0.0.0.0"))
    output = await _deploy(user, APP, replace(FRONT, port=8080))
    assert "shop_front: starts after shop_app has given up port 8080/tcp" in output
    assert await _owners(user.world) == {8080: "front"}
    await _deploy(user, replace(APP, port=8080, build=2), FRONT)
    assert await _owners(user.world) == {8080: "app"}
    user.deployed = None
    await _roll_back(user.world)
    assert await _owners(user.world) == {8080: "front"}


@case
async def two_services_swap_their_ports_and_host_names(user):
    one, other = {"port": 8080, "host": SITE}, {"port": 8081, "host": "admin.example.com"}
    await _deploy(user, replace(APP, **one), replace(FRONT, **other))
    await _deploy(user, replace(APP, **other), replace(FRONT, **one))
    assert await _owners(user.world) == {8080: "front", SITE: "front", 8081: "app", "admin.example.com": "app"}


@case
async def a_host_name_is_served_while_it_moves(user):
    await _deploy(user, replace(APP, host=SITE))
    async with _no_outage(user.world):
        assert "outage" not in await _deploy(user, APP, replace(FRONT, host=SITE))
        assert await _owners(user.world) == {SITE: "front"}
        await _deploy(user, replace(APP, host=SITE, build=2), FRONT)
    assert await _owners(user.world) == {SITE: "app"}


@case
async def a_taker_that_needs_the_givers_new_version_follows_it(user):
    await _deploy(user, replace(APP, host=SITE))
    output = await _deploy(user, replace(APP, build=2), replace(FRONT, host=SITE))
    assert "shop_front: starts after shop_app has given up a route" in output
    assert await _owners(user.world) == {SITE: "front"}


@case
async def a_broken_taker_leaves_them_with_the_giver(user):
    broken = replace(FRONT, broken=True, build=2)
    await _deploy(user, replace(APP, host=SITE))
    async with _no_outage(user.world):
        await _deploy(user, APP, replace(broken, host=SITE), status=1)
    await _deploy(user, APP, replace(FRONT, host=SITE))
    assert await _owners(user.world) == {SITE: "front"}

    await _deploy(user, replace(APP, port=8080), replace(FRONT, host=SITE))
    await _deploy(user, APP, replace(FRONT, host=SITE), replace(broken, name="edge", port=8080), status=1)
    assert await _owners(user.world) == {8080: "app", SITE: "front"}


@case
async def a_port_that_its_service_keeps_is_refused(user):
    await _deploy(user, replace(APP, port=8080))
    output = await _deploy(user, replace(APP, port=8080), replace(FRONT, port=8080), status=1)
    assert "nothing was deployed" in output
    assert await _owners(user.world) == {8080: "app"}


if __name__ == "__main__":
    sys.exit(play_troubled_case(CASES[sys.argv[1]], SEED))
