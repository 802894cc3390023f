"""Shared by the tests of remotecache."""

from typing import Any

from tests.unit.images.archives import TestImage, files

BASE, TOP, OTHER = (files({name: name.encode()}) for name in ("base", "top", "other"))
STEPS = [TestImage([BASE, TOP]), TestImage([BASE, OTHER]), TestImage([])]


def silent(_message: dict[str, Any]) -> None:
    return
