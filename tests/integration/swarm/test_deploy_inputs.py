"""What a deployment takes from the project without being told: an override file, and variables that are not set."""

import json
import shlex

import pytest

from tests.integration.swarm.test_confirmation import Repository, api

__all__ = ["api"]
pytestmark = pytest.mark.root

OVERRIDE = "compose.override.yaml"
ELSEWHERE = ["unshare", "--uts", "sh", "-c", 'hostname laptop && exec "$@"', "sh"]
"""With another host name, the manager's socket counts as forwarded."""


@pytest.fixture
def shop(api, tmp_path):
    shop = Repository(api, tmp_path)
    yield shop
    shop.command("rm", "shop", "--volumes", "--yes")


def is_merged(api):
    return "debug" in api.ok("GET", "/services/shop_web")["Spec"]["Labels"]


def test_an_ignored_override_file_is_merged_only_on_the_manager_or_by_name(api, shop):
    shop.write({".gitignore": OVERRIDE, OVERRIDE: "services: {web: {deploy: {labels: {debug: 'yes'}}}}"})
    shop.commit({})
    shop.prefix = ELSEWHERE
    assert f"{OVERRIDE} is left out" in shop.deploy("shop")
    assert not is_merged(api)

    shop.prefix = []
    shop.deploy("shop")
    assert is_merged(api)

    shop.prefix = ELSEWHERE
    refusal = shop.deploy("shop", status=1)
    keep, drop = (shlex.split(text.split(". ")[0]) for text in refusal.split(", add ")[1:])
    shop.deploy("shop", *keep)
    assert is_merged(api)
    shop.deploy("shop", *drop)
    shop.deploy("shop")
    assert not is_merged(api)

    override = (shop.directory / OVERRIDE).read_text()
    shop.write({OVERRIDE: "services: {}"})
    shop.deploy("shop", *keep)
    assert "runs with it" in shop.deploy("shop", status=1)
    shop.deploy("shop", *drop)
    assert f"{OVERRIDE} is left out" in shop.deploy("shop"), "a deployment that changes no spec records its files"
    shop.write({OVERRIDE: override})

    shop.git("add", "-f", OVERRIDE)
    shop.deploy("shop")
    assert is_merged(api), "a tracked file is the team's"


def write_services(shop, **services):
    idle = {"image": "busybox", "deploy": {"replicas": 0}}
    document = {"x-unused": "${UNUSED}", "services": {key: idle | entry for key, entry in services.items()}}
    shop.write({"compose.yaml": json.dumps(document)})


def test_a_variable_that_was_never_set_needs_the_flag_once(api, shop):
    db = {"environment": {"URL": "pg://u:${PASSWORD}@db", "MODE": "${MODE:-}", "NAME": "${EMPTY}"}}
    write_services(shop, db=db, tool={"profiles": ["tools"], "command": ["${TOOL}"]})
    shop.write({".env": "EMPTY="})
    refusal = shop.deploy("shop", "--yes", status=1)
    assert refusal.strip().endswith("To go on without them, pass --allow-unset=PASSWORD")
    assert api("GET", "/services/shop_db").status == 404
    shop.deploy("shop", "--allow-unset=PASSWORD")

    shop.write({".env": ""})
    write_services(shop, db=db, web=db)
    shop.deploy("shop")
    write_services(shop, db=db, web={"environment": {"KEY": "${KEY}"}})
    assert "KEY is not set" in shop.deploy("shop", status=1)
    shop.deploy("shop", "db")
    assert "KEY is not set" in shop.deploy("shop", status=1)


def test_a_variable_that_a_stack_without_a_record_has_as_empty_stays_accepted(shop):
    db = {"environment": {"PASSWORD": "${PASSWORD}"}}
    write_services(shop, db=db)
    shop.docker("stack", "deploy", "-c", str(shop.directory / "compose.yaml"), "--resolve-image=never", "shop")
    write_services(shop, db={"environment": db["environment"] | {"KEY": "${KEY}"}})
    assert shop.deploy("shop", status=1).strip().endswith("pass --allow-unset=KEY")
    write_services(shop, db=db)
    shop.deploy("shop")


def test_a_stack_without_a_record_keeps_its_empty_variables_through_a_partial_deployment_and_an_edit(shop):
    write_services(shop, web={}, db={"environment": {"URL": "pg://u:${PASSWORD}@db"}})
    shop.docker("stack", "deploy", "-c", str(shop.directory / "compose.yaml"), "--resolve-image=never", "shop")
    shop.deploy("shop", "web")
    write_services(shop, web={}, db={"environment": {"URL": "pg://u:${PASSWORD}@pg"}})
    shop.deploy("shop")


def test_a_deployment_that_changes_no_spec_remembers_the_flag(shop):
    write_services(shop, db={"environment": {"MODE": "on"}})
    shop.deploy("shop")
    write_services(shop, db={"environment": {"MODE": "on${KEY}"}})
    assert "(unchanged)" in shop.deploy("shop", "--allow-unset=KEY")
    write_services(shop, db={"environment": {"KEY": "${KEY}"}})
    shop.deploy("shop")
