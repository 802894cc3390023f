"""examples/shop, with the commands of its README: deployed, used, updated, and restored on new hosts."""

import re

import pytest

from tests.site.owner import prepare_example, read_commands
from tests.site.undo import follow_section, open_past
from tests.support.https import Pebble, get, no_failed_request, wait_served
from tests.support.waiting import until

pytestmark = [pytest.mark.root, pytest.mark.e2e, pytest.mark.timeout(1800)]
HOST = "shop.example.com"
PICTURE = "a picture of tea"


@pytest.fixture
def owner(tmp_path):
    with prepare_example("shop", tmp_path) as owner:
        yield owner


@pytest.fixture
def roots(owner, tmp_path):
    """Starts a certificate authority, whose root the owner's curl trusts."""
    pebble = Pebble(owner.lab, tmp_path)
    pebble.resolve(HOST, "m2")
    try:
        roots = pebble.start()
        (owner.home / "roots.pem").write_text(roots)
        address = owner.lab.host("m2").address
        (owner.home / ".curlrc").write_text(f"cacert {owner.home}/roots.pem\nresolve {HOST}:443:{address}\n")
        owner.run(f"shoal http set {' '.join(pebble.settings)} --accept-terms")
        yield roots
    finally:
        pebble.stop()


def follow_readme(owner, heading):
    (commands,) = read_commands("examples/shop/README.md", heading)
    return owner.run(commands)


def replace_project_with_clone(owner):
    owner.run("git init -q; git add -A; git -c user.name=owner -c user.email=owner@example.com commit -qm Shop")
    owner.run("cd ..; mv project original; git clone -q original project")
    assert not [*owner.project.glob("*_password.txt"), *owner.project.glob(".env")]


def test_the_shop_takes_orders_updates_without_a_failed_request_and_is_restored(owner, roots):
    lab = owner.lab

    def read_page(path):
        return get(lab, "m2", HOST, roots, path=path).body

    assert "Not Found" not in follow_readme(owner, "Deploy")
    assert "Coffee" in wait_served(lab, "m2", HOST, roots).body

    (owner.project / "tea.png").write_text(PICTURE)
    assert "Order 1 is" in follow_readme(owner, "Try it")
    until(lambda: read_page("/orders/1") == "Order 1 is confirmed.\n", what="the worker", interval_s=1)
    assert "401" in owner.run(f"curl -sS -u admin:wrong -T README.md https://{HOST}/uploads/1.png")
    assert "no such product" in owner.run(f"curl -sS -d product=tea https://{HOST}/orders")
    assert read_page("/uploads/1.png") == PICTURE

    owner.run("docker service update --detach --force shop_report")
    until(lambda: "last 24 hours: 1" in owner.run("shoal logs shop_report"), what="the report", interval_s=1)

    old_script = re.search(r"/static/shop-\w+[.]js", read_page("/"))[0]
    with (owner.project / "app/static/shop.js").open("a") as script:
        script.write("// changed\n")
    with (
        no_failed_request(lab, ["m2"], HOST, roots, method="GET", interval_s=0.5),
        no_failed_request(lab, ["m2"], HOST, roots, method="GET", path=old_script, interval_s=0.5),
        no_failed_request(lab, ["m3"], HOST, roots, method="GET", path="/uploads/1.png", interval_s=0.5),
    ):
        follow_readme(owner, "Change it")
    assert "Cocoa" in read_page("/")
    assert old_script not in read_page("/")

    # The backup of "Try it" is from before order 2.
    order = f"curl -fsSL -d product=1 https://{HOST}/orders"
    assert "Order 2 is" in owner.run(order)
    mistake = "shoal exec shop_db -- psql -U postgres -c 'DELETE FROM orders'"
    output = owner.run(f"{order}; {mistake}; {order}")
    assert re.findall(r"Order \d|DELETE \d", output) == ["Order 3", "DELETE 3", "Order 4"]
    replace_project_with_clone(owner)
    follow_section(owner, "Fetch the password")
    with (
        no_failed_request(lab, ["m2"], HOST, roots, method="GET", interval_s=0.5),
        open_past(owner, service="shop_db", table="orders", deleted=3),
    ):
        follow_section(owner, "Copy the rows back")
    owner.run("rm db_password.txt")
    until(
        lambda: all(read_page(f"/orders/{number}") == f"Order {number} is confirmed.\n" for number in (1, 2, 3, 4)),
        what="every acknowledged order",
        interval_s=1,
    )
    owner.run("docker service update --detach --force shop_check-wal")
    until(lambda: "missing files: 0" in owner.run("shoal logs shop_check-wal"), what="the job", interval_s=1)

    owner.run("shoal volume backup shop_db; shoal site backup")
    owner.restore_on_new_hosts()
    assert "Cocoa" in wait_served(lab, "m2", HOST, roots).body
    assert read_page("/orders/1") == "Order 1 is confirmed.\n"
    assert read_page("/uploads/1.png") == PICTURE
