"""buildx's `docker-container` driver, which Coolify, Dokploy and Kamal use.

No package has buildkitd. The builder's image is therefore a stand-in whose `buildctl` connects to shoald's own builder.
All that the driver asks of the engine is real: a privileged container with init, a volume and a cgroup parent, an
exec as the pipe for gRPC, and a load of the result.
"""

from pathlib import Path

import pytest

from tests.integration.cli import Cli
from tests.integration.shoald import running

pytestmark = pytest.mark.root

BUILDCTL = r"""#!/bin/sh
[ "$1" = dial-stdio ] || exit 0
{ printf 'POST /grpc HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: Upgrade\r\nUpgrade: h2c\r\n\r\n'; cat; } |
    nc 127.0.0.1 2375 | { while read -r line && [ ${#line} -gt 1 ]; do :; done; exec cat; }
"""
BUILDER = 'FROM busybox\nCOPY --chmod=755 buildctl /bin/\nENTRYPOINT ["sh", "-c", "exec sleep 1d"]\n'


def test_a_build_in_a_container_is_loaded(tmp_path: Path) -> None:
    files = {
        "builder/Dockerfile": BUILDER,
        "builder/buildctl": BUILDCTL,
        "app/Dockerfile": "FROM busybox\nRUN echo x >/f",
    }
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    with running("-H", "tcp://127.0.0.1:2375") as api:
        docker = Cli(api, tmp_path)
        docker("build", "-t", "127.0.0.1:9/buildkit", str(tmp_path / "builder"))
        options = "--driver-opt=image=127.0.0.1:9/buildkit,network=host,cgroup-parent=/shoal"
        docker("buildx", "create", "--name=own", "--driver=docker-container", options)
        code, stderr = docker.run_with_stderr(
            "buildx", "build", "--builder=own", "--load", "-t", "app", str(tmp_path / "app")
        )
        assert code == 0, stderr
        assert "importing to docker" in stderr, stderr
        assert api.output("cat", "/f", Image="app") == "x\n"
        host = api.at("1.44").inspect("buildx_buildkit_own0")["HostConfig"]
        assert (host["Privileged"], host["Init"], host["Mounts"][0]["Target"]) == (True, True, "/var/lib/buildkit")
        docker("buildx", "rm", "own")
        assert (api.ok("GET", "/containers/json", all=1), api.ok("GET", "/volumes")["Volumes"]) == ([], [])
