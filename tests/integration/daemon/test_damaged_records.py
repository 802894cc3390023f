"""A record that can't be read comes from its mirror copy. Without that, it costs its own object alone: the daemon
starts, with all the others."""

import os
import sqlite3
from pathlib import Path
from typing import Any

import msgspec
import pytest

from tests import plugin_archive
from tests.integration.shoald import Api, running
from tests.support.waiting import until

pytestmark = [pytest.mark.root, pytest.mark.skipif(os.geteuid() != 0, reason="containers need root")]

NOT_MESSAGEPACK = b"\xc1\xff"


def damage(data: Path, kind: str, key: str, *, file: str = "engine.db", **fields: Any) -> None:
    """Give fields of a record other types; without any, its bytes are replaced by what is no record. Its mirror copy is
    lost."""
    spoil(data, kind, key, file=file, **fields)
    records = (data / file).parent / "records" / kind
    for copy in [*records.glob("*.json"), *data.glob(f"containers/{key}/container.json")]:
        copy.unlink()


def spoil(data: Path, kind: str, key: str, *, file: str = "engine.db", **fields: Any) -> None:
    """The same, and the mirror copy is there."""
    with sqlite3.connect(data / file) as database:
        where = "kind=? AND key=?"
        [(value,)] = database.execute(f"SELECT value FROM record WHERE {where}", (kind, key)).fetchall()
        value = msgspec.msgpack.encode(msgspec.msgpack.decode(value) | fields) if fields else NOT_MESSAGEPACK
        database.execute(f"UPDATE record SET value=? WHERE {where}", (value, kind, key))
    database.close()


def names(api: Api) -> dict[str, str]:
    return {container["Names"][0]: container["State"] for container in api.ok("GET", "/containers/json", all=1)}


def test_the_rest_starts_when_one_record_of_each_kind_is_damaged(tmp_path: Path) -> None:
    data = tmp_path / "data"
    with running("--data-root", str(data)) as api:
        bad = api.create("bad", host={"Binds": ["kept:/kept"]})
        worse, good = api.create("worse"), api.create("good")
        api.ok("POST", "/volumes/create", {"Name": "lost"})
        network = api.ok("POST", "/networks/create", {"Name": "lost"})["Id"]
        api.ok("POST", "/networks/create", {"Name": "found"})
        image = api.ok("POST", "/commit", container=good, repo="lost")["Id"]
    config = {"Image": "busybox", "Labels": {"a": 5}}
    damage(data, "containers", bad, config=config)
    damage(data, "containers", worse)
    damage(data, "volumes", "lost", labels=7)
    damage(data, "networks", network)
    damage(data, "images", image, chains=3)

    with running("--data-root", str(data)) as api:
        log = api.path.with_name("log").read_text()
        for key in (bad, worse, "lost", network, image):
            assert f"key={key!r}" in log
        assert names(api) == {"/bad": "dead", f"/{worse}": "dead", "/good": "created"}
        api.ok("POST", f"/containers/{good}/start")
        assert {"found", "bridge"} <= {network["Name"] for network in api.ok("GET", "/networks")}
        assert [volume["Name"] for volume in api.ok("GET", "/volumes")["Volumes"]] == ["kept"]

        # It is listed, says what is wrong with it, and can only be removed, with what it holds.
        assert "can't be read" in api.inspect("bad")["State"]["Error"]
        assert api("POST", "/containers/bad/start").status == 409
        assert api("POST", "/containers/bad/rename", name="other").status == 409
        assert api("DELETE", "/volumes/kept").status == 409
        for name in ("bad", worse):
            api.ok("DELETE", f"/containers/{name}")
        api.ok("DELETE", "/volumes/kept")
        until(lambda: not (data / "containers" / bad).exists(), what="its files to go")

    with running("--data-root", str(data)) as api:
        assert names(api) == {"/good": "exited"}


def test_a_record_is_read_from_its_second_copy(tmp_path: Path) -> None:
    data = tmp_path / "data"
    with running("--data-root", str(data)) as api:
        web = api.create("web", host={"Binds": ["kept:/kept"]})
        api.ok("POST", "/volumes/create", {"Name": "labelled", "Labels": {"a": "b"}})
        before = api.inspect("web")
        copies = [data / "containers" / web / "container.json", data / "records/volumes/labelled.json"]
        until(lambda: all(copy.exists() for copy in copies), what="the second copies")
    spoil(data, "containers", web)
    spoil(data, "volumes", "labelled", labels=7)

    with running("--data-root", str(data)) as api:
        assert api.inspect("web") == before
        assert api.ok("GET", "/volumes/labelled")["Labels"] == {"a": "b"}
        api.ok("POST", f"/containers/{web}/start")


def test_a_plugin_whose_record_is_damaged_keeps_its_files_until_it_is_removed(tmp_path: Path) -> None:
    data = tmp_path / "data"
    with running("--data-root", str(data)) as api:
        for name in ("acme/bad", "acme/good"):
            assert api("POST", "/plugins/create", plugin_archive.archive(), name=name).status == 204
        found = {plugin["Name"]: plugin["Id"] for plugin in api.ok("GET", "/plugins")}
        api.ok("POST", "/plugins/acme/bad/enable")
        api.ok("POST", "/plugins/acme/bad/disable")
    damage(data, "plugins", found["acme/bad"], file="plugins/plugins.db", overrides=5)
    home = data / "plugins/installed" / found["acme/bad"]
    assert home.exists()

    with running("--data-root", str(data)) as api:
        assert {plugin["Name"]: plugin["Id"] for plugin in api.ok("GET", "/plugins")} == found
        api.ok("POST", "/plugins/acme/good/enable")
        assert home.exists()
        api.ok("DELETE", "/plugins/acme/bad")
        assert not home.exists()
        api.ok("POST", "/plugins/acme/good/disable")
