"""`docker buildx history`, which came with later releases than the other tests use."""

import os
import subprocess
from pathlib import Path

import pytest

from lab.paths import TOOLS
from tests.integration.shoald import Api
from tests.support.waiting import DEADLINE_S

pytestmark = pytest.mark.root
BUILDX = TOOLS / "newest/usr/libexec/docker/cli-plugins/docker-buildx"


@pytest.mark.skipif(not BUILDX.exists(), reason="needs script/bootstrap --test --newest")
def test_the_build_history_lists_past_builds(images: Api, tmp_path: Path) -> None:
    environment = {"PATH": os.environ["PATH"], "HOME": str(tmp_path), "DOCKER_HOST": f"unix://{images.path}"}

    def buildx(*argv: str, code: int = 0) -> str:
        done = subprocess.run(
            [str(BUILDX), *argv], cwd=tmp_path, env=environment, capture_output=True, text=True, timeout=DEADLINE_S
        )
        assert done.returncode == code, done.stderr
        return done.stdout + done.stderr

    (tmp_path / "Dockerfile").write_text("FROM busybox AS own\nARG A\nRUN echo seen-$A\nFROM own\nRUN exit 4\n")
    buildx("build", "--target=own", "--build-arg=A=b", ".")
    buildx("build", ".", code=1)
    bad, good, *_earlier = buildx("history", "ls", "--format", "{{.Ref}} {{.Status}}").splitlines()
    assert good.endswith("Completed")
    assert bad.endswith("Error")
    ref = good.split()[0].rpartition("/")[2]
    assert "seen-b" in buildx("history", "logs", ref)
    told = buildx("history", "inspect", ref)
    assert "Target:" in told
    assert "own" in told
    buildx("history", "rm", ref)
    assert ref not in buildx("history", "ls")
