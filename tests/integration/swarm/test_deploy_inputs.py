"""What a deployment takes from the project without being told: an override file, and variables that are not set."""

from __future__ import annotations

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
    keep, drop = (shlex.split(text.split(". ")[0]) for text in refusal.split("run shoal ")[1:])
    shop.command(*keep)
    assert is_merged(api)
    shop.command(*drop)
    shop.deploy("shop")
    assert not is_merged(api)

    shop.git("add", "-f", OVERRIDE)
    shop.deploy("shop")
    assert is_merged(api), "a tracked file is the team's"
