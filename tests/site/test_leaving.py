"""docs/guides/leaving.md: the shop moves to dockerd, once from its nodes and once from its backups."""

import pytest

from lab import engines
from lab.guide import adapt_commands
from lab.lab import ping
from tests.site.owner import HOSTS, prepare_example, read_commands
from tests.support.waiting import until

pytestmark = [pytest.mark.root, pytest.mark.e2e, pytest.mark.timeout(1800)]
PICTURE = "a picture of tea"
ORDERS = 500
LIST_ORDERS = "psql -U postgres -Atc 'SELECT * FROM orders ORDER BY id'"


@pytest.fixture
def owner(tmp_path):
    with prepare_example("shop", tmp_path) as owner:
        yield owner


def open_shop(owner):
    """Returns the rows of its orders."""
    owner.run("""sed -i 's/^\\( *\\)shoal.http.port:.*/&\\n\\1shoal.http.tls: internal/' compose.yaml""")
    owner.run(*read_commands("examples/shop/README.md", "Deploy"))
    insert = f"INSERT INTO orders (product, state) SELECT n % 2 + 1, 'confirmed' FROM generate_series(1, {ORDERS}) n"
    owner.run(f'shoal exec shop_db -- psql -U postgres -c "{insert}"')
    owner.run(f"shoal exec shop_uploads -- sh -c 'printf \"{PICTURE}\" >/uploads/1.png'")
    owner.run(f"shoal exec shop_db -- {LIST_ORDERS} >~/rows")
    return (owner.home / "rows").read_text()


def find_address(lab, service):
    (name,) = (name for name in HOSTS if lab.docker(name, "ps", "-q", "--filter", f"name={service}.1"))
    return lab.host(name).address


def switch_to_dockerd(owner):
    """It runs on the host whose network the laptop has, and ends with it."""
    socket = owner.home / "d.sock"
    launch = engines.launch("dockerd-26", ["-H", f"unix://{socket}"])
    command = ["env", *(f"{name}={value}" for name, value in launch.env.items()), *launch.argv]
    owner.lab.run("registry", "sh", "-c", 'setsid "$@" >"$0" 2>&1 &', str(owner.home / "dockerd.log"), *command)
    until(lambda: ping(socket), what="dockerd")
    owner.laptop.environment["DOCKER_HOST"] = f"unix://{socket}"
    assert "Shoal" not in owner.run("docker version")


def check_shop(owner, rows):
    assert owner.run(f"docker exec shop-db-1 {LIST_ORDERS}") == rows
    # Both write, as users other than root, and need an exported password.
    assert "Order " in owner.run("curl -fsSL -d product=1 http://127.0.0.1:8000/orders")
    uploads = "http://127.0.0.1:8001/uploads"
    owner.run(f'curl -fsS -u "admin:$(cat admin_password.txt)" -T README.md {uploads}/2.png')
    assert owner.run(f"curl -fsS {uploads}/1.png") == PICTURE


def test_the_shop_has_the_same_rows_on_dockerd(owner, tmp_path):
    lab = owner.lab
    rows = open_shop(owner)
    assert len(rows.splitlines()) == ORDERS
    stand_ins = {
        "m1.example.com": lab.host("m1").address,
        "m2.example.com": find_address(lab, "shop_db"),
        "m3.example.com": find_address(lab, "shop_uploads"),
        "s3:s3.example.com/my-bucket": str(tmp_path / "repository"),
    }
    settings, export, create, stop, copy, restore, start = adapt_commands("docs/guides/leaving.md", stand_ins)
    switch_to_dockerd(owner)

    owner.run(settings + export + create + stop)
    for name in HOSTS:
        lab.stop(name)
    owner.run(settings + start, status=1)
    assert "shop-db" not in owner.run("docker ps")
    assert "Coffee" in owner.run(settings + copy + start)
    for fill in (copy, restore):
        assert "shop_data has files already" in owner.run(settings + fill, status=1)
    check_shop(owner, rows)

    for name in HOSTS:
        lab.power_off(name)
    owner.run("docker compose down --volumes")
    assert "shop_" not in owner.run("docker volume ls")
    assert "Coffee" in owner.run(settings + create + restore + start)
    check_shop(owner, rows)
    assert f"last 24 hours: {ORDERS + 1}" in owner.run("docker compose run --rm report")
