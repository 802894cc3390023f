"""A global `ARG SOURCE_DATE_EPOCH` that is no date does not fail a build."""

from types import SimpleNamespace

import pytest

from worker.engine.builder import solver


@pytest.mark.parametrize(
    ("default", "expected"), [("86400", "1970-01-02T00:00:00Z"), ("1700000000000", "undated"), ("context", "undated")]
)
async def test_only_a_default_that_is_a_date_dates_the_image(default, expected):
    async def date(_image, _older, moment):
        return moment

    job = SimpleNamespace(
        request=SimpleNamespace(build_args={}),
        arguments=SimpleNamespace(meta_value={solver.EPOCH: default}.get),
        tools=SimpleNamespace(committer=SimpleNamespace(backdate=date)),
        pins=SimpleNamespace(pin=lambda _: None),
        stages=[],
    )
    stage = SimpleNamespace(state=SimpleNamespace(image="undated"), older=0)
    assert await solver._apply_source_date(job, stage) == expected
