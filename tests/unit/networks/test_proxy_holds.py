"""Which routes of the HTTP proxy hold their requests."""

from api.types.httpproxy import HOLD_S, HttpListeners, HttpPolicy
from tests.support.proxynode import service
from worker.engine.networks.httpproxy import config, waiting
from worker.engine.networks.httpproxy.desired import derive
from worker.engine.networks.httpproxy.holds import Holds


def shop(*tasks, name="shop", expects_tasks=True, **route):
    return service(name, "shop.test", *tasks, expects_tasks=expects_tasks, **route)


def held(*services):
    return derive(services, HttpListeners(), (), {}, {"shop": 500})


def test_a_hold_begins_with_each_loss_of_the_last_task_and_ends_in_time():
    holds = Holds()
    assert holds.advance([shop(idle=(2,))], 0) == {}  # a first start
    assert holds.advance([shop(2)], 10) == {}
    assert holds.advance([shop(idle=(2,))], 20) == holds.advance([shop()], 19 + HOLD_S) == {"shop": 20 + HOLD_S}
    assert holds.advance([shop()], 20 + HOLD_S) == holds.advance([shop()], 30) == {}
    assert holds.advance([shop(3)], 1000) == {}
    assert holds.advance([shop()], 1001) == {"shop": 1001 + HOLD_S}
    assert holds.advance([shop()], 5) == {"shop": 5 + HOLD_S}  # the clock was set back


def test_a_stop_ends_a_hold_and_a_start_begins_none():
    """A leader of release 0.10.0 sends each route like that of a stopped service."""
    holds = Holds(served=["shop"])
    assert holds.advance([shop()], 0)
    assert holds.advance([shop(expects_tasks=False)], 1) == holds.advance([shop()], 2) == {}
    assert holds.advance([shop(2, expects_tasks=False)], 3) == holds.advance([shop(expects_tasks=False)], 4) == {}


def test_a_task_comes_before_a_hold_and_a_hold_before_a_higher_priority():
    assert held(shop(priority=1), shop(2, name="spare")).routes["shop.test/"].pool == "spare"
    assert held(shop(), shop(name="stopped", priority=1)).holds.keys() == {"shop"}
    assert not held(shop(policy=HttpPolicy(maintenance=True))).holds


def test_only_the_newest_process_lets_requests_wait_and_only_behind_their_checks():
    desired = held(shop(policy=HttpPolicy(allow=("192.0.2.0/24",))))
    (pool,) = desired.holds
    own = waiting.backend_with_checks(pool)
    assert config.place_holds(desired, {waiting.BACKEND, own}) == {pool: (own, 500)}
    assert config.place_holds(desired, {waiting.BACKEND, own}, is_replaced=True) == {pool: (own, waiting.PASS_ON)}
    assert config.place_holds(desired, {waiting.BACKEND}) == {pool: (waiting.BACKEND, waiting.PASS_ON)}
    assert config.place_holds(desired, {"b0"}) == {}  # a process of release 0.10.0
    assert waiting.parse_marks(config.map_entries(desired, {}, {pool: (own, 500)}).values()) == {pool: 500}


def test_a_hold_is_reported_until_its_end():
    holds = Holds(ends_s={"shop": 100})
    assert (holds.list_services(99), holds.list_services(100)) == (["shop"], [])
