"""What clients of today may ask for in vain says so, by name."""

import pytest

from tests.integration.shoald import Api

pytestmark = [pytest.mark.root, pytest.mark.api_version("1.44")]


@pytest.mark.parametrize(
    ("method", "path", "words"),
    [
        ("GET", "/containers/one/checkpoints", "checkpoints"),
        ("DELETE", "/containers/one/checkpoints/two", "checkpoints"),
    ],
)
def test_an_unsupported_endpoint_is_refused_by_name(api: Api, method: str, path: str, words: str) -> None:
    answer = api(method, path)
    assert answer.status == 501, answer.message
    assert words in answer.message, answer.message
