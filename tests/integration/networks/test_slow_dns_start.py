"""On a busy host the DNS process needs seconds to start. The first container waits for it."""

from pathlib import Path

import pytest

from base import interpreter, unprivileged
from tests.integration.shoald import running

pytestmark = pytest.mark.root


def test_the_first_lookup_of_the_first_container_succeeds(tmp_path: Path) -> None:
    program, slow = Path(interpreter.path_of(unprivileged.PROGRAM)), tmp_path / "slow.py"
    slow.write_text(f"import time; time.sleep(6); exec({program.read_text()!r})")
    with running(before=f"mount --bind {slow} {program}; ") as api:
        api.ok("POST", "/networks/create", {"Name": "own"})
        host = {"NetworkMode": "own", "DnsOptions": ["timeout:1", "attempts:1"]}
        container = api.run("first", "ping", "-c1", "first", host=host)
        assert api.ok("POST", f"/containers/{container}/wait")["StatusCode"] == 0
