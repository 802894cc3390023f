"""The steps of a BuildKit build in an image's history."""

import pytest

from worker.engine.builder.history import describe_copy


@pytest.mark.parametrize(
    ("source", "shown"),
    [
        ("https://ann:hunter2@example.com/a.tar?token=hunter2", "https://example.com/a.tar"),
        ("https://hunter2@example.com/app.git#main", "https://example.com/app.git#main"),
        ("node_modules/@scope/a?.js", "node_modules/@scope/a?.js"),
    ],
)
def test_a_source_is_shown_without_credentials(source, shown):
    flags = {"chown": "", "chmod": "644"}
    assert describe_copy("ADD", flags, [source, "/a"], parents=False) == f"ADD --chmod=644 {shown} /a # buildkit"
