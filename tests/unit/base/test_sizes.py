"""Every place that reads a size such as `1.5g` uses the same parser."""

import pytest

from api.rules.labels import runoptions
from api.types.container import HostConfig
from base.text import parse_byte_size
from daemon.config import defaults
from worker.engine.builder.dockerfile import mountflags


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("0", 0),
        ("32b", 32),
        ("64M", 64 << 20),
        ("100 kB", 100 << 10),
        ("2GiB", 2 << 30),
        ("64Mi", 64 << 20),
        ("1p", 1 << 50),
        ("1.5g", 3 << 29),
        (".5k", 512),
        ("0.3k", 307),
        ("9007199254740993", 9007199254740993),
        ("9223372036854775807", (1 << 63) - 1),
    ],
)
def test_sizes_are_binary_and_rounded_down(text, expected):
    assert parse_byte_size(text) == expected


@pytest.mark.parametrize(
    "text", ["", "g", ".", "-1", "1e3", "1.2.3", "1x", "1 g b", "١", "1\u212a", "8192p", "9" * 5000]
)
def test_malformed_sizes_and_sizes_beyond_64_bits_are_invalid(text):
    assert parse_byte_size(text) is None


def test_decimal_units_are_exact():
    assert parse_byte_size("1.001k", base=1000) == 1001


def test_fractions_are_valid_in_settings_labels_and_dockerfiles():
    host = HostConfig()
    runoptions.apply({"shoal.run.shm-size": "1.5g"}, host)
    assert host.shm_size == defaults._parse_size("1.5g") == mountflags._parse_size("1.5g") == 3 << 29
