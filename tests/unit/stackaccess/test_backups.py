"""A stack's certificate starts the backups of its own services, and chooses nothing about them."""

import pytest

from manager.volumes import requests
from tests.unit.stackaccess.world import container, spec, world_in

pytestmark = pytest.mark.virtual_time
BACKUP = "/swarm/volumes/backup"


async def test_the_leader_knows_that_a_certificate_has_asked(tmp_path, monkeypatch):
    asked = []

    def with_backup(view, ref, *_, by_certificate, new_repository):
        asked.append(by_certificate)
        return view.service_named(ref)

    monkeypatch.setattr(requests, "with_backup", with_backup)  # no node has volumes here
    async with world_in(tmp_path) as world:
        for client in (world.ci, world.admin):
            await world.ok(client, "POST", BACKUP, {"Name": "shop_web", "Slot": 1})
    assert asked == [True, False]


async def test_other_services_and_all_options_are_refused(tmp_path):
    options = {
        "Repository": "/srv/elsewhere",
        "Secret": "shop_file",
        "Credentials": "eA==",
        "Volumes": ["blog_data"],
        "Keep": "last=1",
        "Node": "m1",
        "NewRepository": True,
    }
    async with world_in(tmp_path) as world:
        for name, value in options.items():
            await world.refuses("POST", BACKUP, {"Name": "shop_web", name: value}, saying="other options than --slot")
        for name in ("blog_web", "shop_eu_web"):
            await world.refuses("POST", BACKUP, {"Name": name})
        mounts = [{"Type": "volume", "Source": "blog_data", "Target": "/data"}]
        await world.ok(world.admin, "POST", "/services/create", spec("shop_export", container(Mounts=mounts)))
        await world.refuses("POST", BACKUP, {"Name": "shop_export"}, saying="volume:blog_data")
