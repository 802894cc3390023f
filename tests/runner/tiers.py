"""Which tests are in the default run, according to tests/tiers.toml. The others are in the rotation."""

import tomllib
import zlib
from dataclasses import dataclass
from enum import StrEnum

from tests.runner.catalog import ROOT, directory_of, function_of, matches

FILE = ROOT / "tests/tiers.toml"
WITHOUT_ROOT = ("unit", "conformance", "transcripts", "simulation")
"""These directories are in the default run unless a test is listed. In all others it is the other way round."""
SAMPLE = 16


class Tier(StrEnum):
    DEFAULT = "default"
    ROTATION = "rotation"


@dataclass(frozen=True)
class Tiers:
    """tests/tiers.toml explains each list."""

    default: tuple[str, ...] = ()
    sampled: tuple[str, ...] = ()
    rotation: tuple[str, ...] = ()
    separate: tuple[str, ...] = ()
    alone: tuple[str, ...] = ()
    virtual_machines: tuple[str, ...] = ()

    def of_test(self, test: str) -> Tier:
        if matches(test, self.default):
            return Tier.DEFAULT
        # By name, so that a new parameter does not change the sample.
        if matches(test, self.sampled) and zlib.crc32(test.encode()) % SAMPLE == 0:
            return Tier.DEFAULT
        if directory_of(test) in WITHOUT_ROOT and not matches(test, self.rotation):
            return Tier.DEFAULT
        return Tier.ROTATION

    def of_function(self, function: str) -> set[Tier]:
        """Both tiers, if they depend on the parameter."""
        named = (pattern for pattern in (*self.default, *self.rotation) if pattern.startswith(function))
        if matches(function, self.sampled):
            return set(Tier)
        return {self.of_test(function), *(self.of_test(test) for test in named if function_of(test) == function)}


def read() -> Tiers:
    lists = tomllib.loads(FILE.read_text())
    lists["default"] = [*lists.get("default", ()), *lists.pop("features", {}).values()]
    return Tiers(**{key: tuple(f"tests/{pattern}" for pattern in patterns) for key, patterns in lists.items()})
