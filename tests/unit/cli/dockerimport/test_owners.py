"""Ids that stand for those of containers, and what they become."""

import pytest

from cli.host.dockerimport.owners import make_owner_mapper, root_of


@pytest.mark.parametrize(
    ("data_root", "root"),
    [
        ("/var/lib/docker", (0, 0)),
        ("/var/lib/docker/100000.200000", (100000, 200000)),
        ("/var/lib/docker/1.2/", (1, 2)),
        ("/srv/docker-1.2", (0, 0)),
    ],
)
def test_the_remapped_root_of_the_source_is_detected(data_root: str, root: tuple[int, int]) -> None:
    assert root_of(data_root) == root


def test_remapped_ids_are_shifted_and_host_ids_stay() -> None:
    down, across = make_owner_mapper((100000, 200000)), make_owner_mapper((100000, 200000), (300000, 300000))
    assert (down(100005, 200006), down(0, 33)) == ((5, 6), (0, 33))
    assert across(100005, 200006) == (300005, 300006)
    assert make_owner_mapper((0, 0), (300000, 300000))(5, 6) == (300005, 300006)
