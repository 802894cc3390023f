"""Flags and daemon.json: merged, checked, and refused by name."""

import json
from pathlib import Path
from typing import Any

import pytest

from api.errors import InvalidArgument
from daemon.config import settings as daemon_config


def load(tmp_path: Path, settings: dict[str, Any] | None = None, *flags: str) -> daemon_config.Config:
    file = tmp_path / "daemon.json"
    file.write_text(json.dumps(settings or {}))
    return daemon_config.load([*flags, "--config-file", str(file)])


def test_hosts_may_be_repeated(tmp_path: Path) -> None:
    found = load(tmp_path, None, "-H", "unix:///run/x.sock", "-H", "tcp://127.0.0.1:2375")
    assert found.hosts == ("unix:///run/x.sock", "tcp://127.0.0.1:2375")


def test_the_config_file_supplies_settings_that_flags_omit(tmp_path: Path) -> None:
    settings = {"data-root": "/srv/shoal", "registry-mirrors": ["http://m:5000"], "live-restore": True, "mtu": 1400}
    found = load(tmp_path, settings, "--label", "a=b")
    assert found.data_root == Path("/srv/shoal")
    assert found.registry_mirrors == ("http://m:5000",)
    assert found.labels == ("a=b",)
    assert found.mtu == 1400


def test_address_pools_have_dockers_form(tmp_path: Path) -> None:
    found = load(tmp_path, None, "--default-address-pool", "base=10.10.0.0/16,size=24")
    assert found.default_address_pools == (daemon_config.AddressPool("10.10.0.0/16", 24),)
    found = load(tmp_path, {"default-address-pools": [{"base": "10.10.0.0/16", "size": 24}]})
    assert found.default_address_pools == (daemon_config.AddressPool("10.10.0.0/16", 24),)


@pytest.mark.parametrize(
    ("settings", "flags", "words"),
    [
        ({"data-root": "/a"}, ["--data-root", "/b"], "data-root"),
        ({"colour": "red"}, [], "colour"),
        ({"labels": "a=b"}, [], "labels"),
        ({}, ["--label", "nope"], "nope"),
        ({}, ["-H", "npipe:////./pipe"], "hosts"),
        ({}, ["-H", "tcp://127.0.0.1"], "port"),
        ({}, ["-H", "unix://" + "/x" * 60], "107 bytes"),
        ({}, ["--bip", "300.1.1.1/16"], "bip"),
        ({}, ["--log-level", "loud"], "log-level"),
        ({}, ["--mtu", "big"], "mtu"),
        ({}, ["--default-address-pool", "base=10.0.0.0/24,size=16"], "default-address-pools"),
        ({"default-address-pools": [{"base": "10.0.0.0/16", "size": float("inf")}]}, [], "default-address-pools"),
    ],
)
def test_an_invalid_setting_is_named(tmp_path: Path, settings: dict[str, Any], flags: list[str], words: str) -> None:
    with pytest.raises(InvalidArgument) as caught:
        load(tmp_path, settings, *flags)
    assert words in caught.value.message


def test_all_that_is_wrong_is_named_at_once(tmp_path: Path) -> None:
    wrong = {
        "colour": "red",
        "shape": "round",
        "labels": "a=b",
        "bip": "300.1.1.1/16",
        "default-ipc-mode": "odd",
        "default-ulimits": {"odd": {"Name": "odd", "Soft": 1, "Hard": 1}},
        "runtimes": {"a b": {"path": "/x"}, "c": {}},
        "max-concurrent-uploads": 0,
        "data-root": "/a",
    }
    with pytest.raises(InvalidArgument) as caught:
        load(tmp_path, wrong, "--data-root", "/b", "--label", "nope", "--mtu", "big")
    lines = caught.value.message.splitlines()
    for key in ("colour", "shape", "labels", "bip", "default-ipc-mode", "default-ulimits", "'a b'", "runtimes: c",
                "max-concurrent-uploads", "data-root", "label: ", "mtu"):  # fmt: skip
        assert len([line for line in lines if key in line]) == 1, key
    assert len(lines) == 12


def test_a_named_file_must_exist_and_be_json(tmp_path: Path) -> None:
    with pytest.raises(InvalidArgument, match="no such file"):
        daemon_config.load(["--config-file", str(tmp_path / "none.json")])
    (tmp_path / "bad.json").write_text("{")
    with pytest.raises(InvalidArgument, match="unable to configure"):
        daemon_config.load(["--config-file", str(tmp_path / "bad.json")])


def test_a_reload_applies_reloadable_settings_and_lists_the_others(tmp_path: Path) -> None:
    before = load(tmp_path, {"labels": ["a=b"], "mtu": 1400})
    read = load(tmp_path, {"labels": ["c=d"], "debug": True, "insecure-registries": ["r:5000"], "mtu": 1300})
    after, waiting = daemon_config.merge_reloaded(before, read)
    assert (after.labels, after.log_level, after.insecure_registries) == (("c=d",), "debug", ("r:5000",))
    assert (after.mtu, waiting) == (1400, ["mtu"])
    assert daemon_config.merge_reloaded(after, load(tmp_path, {"mtu": 1400}))[0].labels == (), (
        "what is gone from the file is gone"
    )


def test_a_certificate_that_is_not_used_is_reported(tmp_path: Path) -> None:
    flags = ("--tlsverify=false", "--tlscert=c.pem", "--tlskey=k.pem")
    (warning,) = load(tmp_path, None, *flags).without_effect
    assert "the API is plain HTTP" in warning
    assert load(tmp_path, None, "--tls", *flags).without_effect == ()
