"""dockerode, the SDK of programs in JavaScript. It names no version in its paths."""

import subprocess
from pathlib import Path

import pytest

from lab.paths import TOOLS
from tests.integration.shoald import Api
from tests.support.waiting import DEADLINE_S

pytestmark = [pytest.mark.root, pytest.mark.api_version("1.44")]
PROGRAM = Path(__file__).parents[1] / "dockerode/use.js"


def play(api: Api, scene: str) -> None:
    done = subprocess.run(
        [TOOLS / "node/bin/node", PROGRAM, scene],
        env={"DOCKER_HOST": f"unix://{api.path}"},
        capture_output=True,
        text=True,
        timeout=DEADLINE_S,
    )
    assert (done.returncode, done.stderr) == (0, ""), done.stderr


@pytest.mark.parametrize("scene", ["containers", "streams", "things"])
def test_the_client_dockerode_works(api: Api, scene: str) -> None:
    play(api, scene)


def test_dockerode_manages_images(images: Api) -> None:
    play(images, "images")


def test_dockerode_builds_with_buildkit(images: Api) -> None:
    play(images, "buildkit")
