"""Shared by the tests of crash points."""

import http.client
import random

from base import faultpoint
from tests.support.crashes import User

ALL = sorted(
    point
    for point in faultpoint.POINTS
    if not point.startswith(
        ("copy.", "image.", "layer.", "parent.", "plugin.", "files.", "records.images.", "records.plugins.")
    )
)
CIRCLES = 5
"""Of a whole life; in each of them every point is reached at least once."""


class Always(random.Random):
    """Every container has a network and a port."""

    def random(self) -> float:
        return 0.0


class Driver(User):
    """A user who does everything once, in order, again and again."""

    def until_it_dies(self, point: str) -> None:
        """Fails the test if the engine does not."""
        for _ in range(CIRCLES):
            try:
                self.circle()
            except OSError, http.client.HTTPException:
                return
        raise AssertionError(f"{point} was never reached")

    def leave_nothing(self) -> None:
        if self.container != "absent":
            self.remove()
        if self.volume == "present":
            self.toggle_volume()
        if self.network == "present":
            self.toggle_network()

    def circle(self) -> None:
        if self.network == "absent":
            self.toggle_network()
        if self.container == "absent":
            self.create()
        if self.container == "stopped":
            self.start()
        self.toggle_connection()
        self.toggle_connection()
        self.kill()
        self.leave_nothing()
