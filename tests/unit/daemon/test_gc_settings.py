"""The settings of garbage collection, and the default of log rotation."""

import json
from pathlib import Path
from typing import Any

import pytest

from api.errors import InvalidArgument
from api.types.build import CacheLimits
from api.types.container import LogConfig
from base.clock import NS
from daemon.config.settings import Config, load
from daemon.gc import _cache_rules
from worker.engine.gc.policy import CacheRule, ImagePolicy
from worker.engine.logs.drivers.options import log_file_limits


def config(tmp_path: Path, settings: dict[str, Any]) -> Config:
    (tmp_path / "daemon.json").write_text(json.dumps(settings))
    return load(["--config-file", str(tmp_path / "daemon.json")])


def test_image_gc_settings_are_parsed(tmp_path: Path) -> None:
    found = config(tmp_path, {"image-gc": False, "image-gc-max-age": "2h", "image-gc-threshold": 70})
    assert found.image_policy == ImagePolicy(enabled=False, max_age_ns=7200 * NS, threshold_percent=70)


@pytest.mark.parametrize(
    ("key", "value"), [("image-gc-max-age", "7d"), ("image-gc-max-age", "-1h"), ("image-gc-threshold", 101)]
)
def test_an_invalid_image_setting_is_refused(tmp_path: Path, key: str, value: Any) -> None:
    with pytest.raises(InvalidArgument, match=f"{key}: .* is not a"):
        config(tmp_path, {key: value})


@pytest.mark.parametrize(
    ("gc", "rules"),
    [
        ({"enabled": False, "defaultKeepStorage": "1GB"}, ()),
        ({"enabled": True}, (CacheRule(),)),
        ({"Enabled": True, "defaultKeepStorage": "1GB"}, (CacheRule(CacheLimits(reserved=1 << 30)),)),
        (
            {"policy": [{"maxUsedSpace": "1k", "filter": ["unused-for=1s", "type==exec.cachemount"]}, {"all": True}]},
            (CacheRule(CacheLimits(most=1024), NS, {"type": ["exec.cachemount"]}), CacheRule(CacheLimits())),
        ),
    ],
)
def test_builder_gc_settings_are_parsed(tmp_path: Path, gc: dict[str, Any], rules: tuple[CacheRule, ...]) -> None:
    found = config(tmp_path, {"builder": {"gc": gc}})
    assert (found.builder_gc, found.without_effect) == (rules, ())


def test_an_invalid_builder_gc_is_reported_and_removes_nothing(tmp_path: Path) -> None:
    found = config(tmp_path, {"builder": {"gc": {"defaultKeepStorage": "much"}}})
    assert found.builder_gc == ()
    assert found.without_effect == ("builder: gc: defaultKeepStorage: 'much' is not a size such as 20GB",)


@pytest.mark.parametrize(
    ("options", "limits"),
    [
        ({}, (50_000_000, 5)),
        ({"max-file": "2"}, (50_000_000, 2)),
        ({"max-size": "1k"}, (1000, 1)),
        ({"max-size": "-1"}, (0, 1)),
    ],
)
def test_a_containers_options_win_over_the_default_rotation(options: dict[str, str], limits: tuple[int, int]) -> None:
    assert log_file_limits(LogConfig(type="json-file", config=options)) == limits


def test_the_build_cache_is_limited_unless_the_setting_decides(tmp_path: Path) -> None:
    unset = config(tmp_path, {"data-root": str(tmp_path)})
    (rule,) = _cache_rules(unset)
    assert 0 < rule.limits.most <= 20 << 30
    assert _cache_rules(config(tmp_path, {"builder": {"gc": {"enabled": False}}})) == ()
