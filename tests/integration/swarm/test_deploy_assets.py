"""`shoal.assets`, from the Compose file to a task's files, on a swarm of one node."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.integration.runtime.test_userns import OWN_ETC
from tests.integration.shoald import running
from tests.support.deploy import Project

pytestmark = pytest.mark.root
DOCKERFILE = """\
FROM busybox
COPY --chown=1000:1000 --chmod=700 www/ /srv/www/
RUN ln -s srv/www /www
USER 1000
CMD ["sleep", "1d"]
"""


@pytest.fixture(params=["plain", "remapped"])
def project(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Project]:
    with running("--userns-remap=default", before=OWN_ETC) if request.param == "remapped" else running() as api:
        api.ok("POST", "/swarm/init", {"AdvertiseAddr": "127.0.0.1", "ListenAddr": "127.0.0.1"})
        yield Project(api.at("1.44"), tmp_path)


def test_a_new_task_has_the_static_files_of_the_previous_image(project: Project) -> None:
    quick = {"monitor": "1ms", "order": "stop-first"}
    deploy = {"labels": {"shoal.assets": "/www, /typo"}, "update_config": quick, "rollback_config": quick}
    web = {"build": ".", "read_only": True, "stop_signal": "KILL", "deploy": deploy}
    project.write({"compose.yaml": json.dumps({"services": {"web": web}}), "Dockerfile": DOCKERFILE})

    def deploy_version(version: str) -> str:
        for path in project.directory.glob("www/*"):
            path.unlink()
        project.write({f"www/{name}": f"{version} " for name in (f"{version}.js", f"{version}.php", "same.css")})
        return project.deploy("shop")

    def read_files() -> list[str]:
        return project.docker("exec", project.docker("ps", "-q").strip(), "sh", "-c", "cd /www; grep v *").split()

    output = deploy_version("v1")
    assert "label shoal.assets names /typo, but the image has no such directory" in output
    assert "names /www" not in output
    deploy_version("v2")
    assert read_files() == ["same.css:v2", "v1.js:v1", "v2.js:v2", "v2.php:v2"]
    container = project.docker("ps", "-q")
    project.deploy("shop")
    assert project.docker("ps", "-q") == container
    project.command("rollback", "shop")
    assert read_files() == ["same.css:v1", "v1.js:v1", "v1.php:v1"]
