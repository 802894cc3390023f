"""`docker build --check`: findings as buildx reads them."""

import base64
import json

import pytest

from api.errors import InvalidArgument
from api.types.build import BuildFailed, BuildRequest
from worker.engine.buildkit.messages import SourceInfo
from worker.engine.buildkit.subrequests.lint import check


def test_the_lint_result_has_findings_with_their_source_lines() -> None:
    data = b"FROM busybox\nMAINTAINER me\n"
    said = check(SourceInfo(filename="Dockerfile", data=data), BuildRequest())
    found = json.loads(said["result.json"])
    (warning,) = found["warnings"]
    assert (warning["ruleName"], warning["location"]["ranges"][0]["start"]) == ("MaintainerDeprecated", {"line": 2})
    assert base64.b64decode(found["sources"][0]["data"]) == data
    assert said["result.txt"].startswith(b"MaintainerDeprecated")
    assert said["result.statuscode"] == b"1"


def test_a_clean_dockerfile_has_no_findings() -> None:
    for data in (b"FROM busybox\n", b"# check=skip=all\nFROM busybox\nMAINTAINER me\n"):
        said = check(SourceInfo(filename="Dockerfile", data=data), BuildRequest())
        assert (json.loads(said["result.json"])["warnings"], said["result.statuscode"]) == ([], b"0")
    asked = BuildRequest(build_args={"BUILDKIT_DOCKERFILE_CHECK": "skip=all"})
    assert check(SourceInfo(data=b"FROM busybox\nMAINTAINER me\n"), asked)["result.statuscode"] == b"0"


def test_lint_of_an_invalid_dockerfile() -> None:
    with pytest.raises(BuildFailed) as caught:
        check(SourceInfo(data=b"FROM busybox\nODD\n"), BuildRequest())
    assert caught.value.first == 2
    with pytest.raises(InvalidArgument):
        check(SourceInfo(data=b"FROM busybox\nRUN \xff\n"), BuildRequest())
