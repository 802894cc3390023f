"""What tests of the builder's parts share."""

from collections.abc import Iterator

import pytest

from base.offload import Pool


@pytest.fixture
def disk() -> Iterator[Pool]:
    pool = Pool("disk", 2)
    yield pool
    pool.close()
