"""The manual's commands for a new major version, word for word, with a real PostgreSQL.

Both versions are the same image, whose entry point does what that of the official image does on an empty volume.
"""

import json
import re
from functools import partial

import pytest
import yaml

from lab import swarm
from lab.lab import running
from lab.paths import ROOT
from tests.e2e.conftest import RUN
from tests.e2e.orchestration.test_deploy import DEADLINE_S, NEWER, SHOAL, newer
from tests.support.volumes import CREDENTIALS, push_postgres

pytestmark = pytest.mark.timeout(900)

MANUAL = (ROOT / "docs/guides/volumes.md").read_text()
ENTRY_POINT = """\
set -eu
mkdir -p "$PGDATA"
chown site "$PGDATA"
chmod 700 "$PGDATA"
if [ ! -e "$PGDATA/PG_VERSION" ]; then
    su site -c 'initdb --username=postgres --no-sync --no-locale --auth=trust'
    su site -c 'pg_ctl --wait start -o "-c listen_addresses= -c unix_socket_directories=/tmp"'
    sleep 8
    su site -c 'pg_ctl --wait stop'
fi
exec su site -c 'exec postgres -c unix_socket_directories=/tmp -c shared_buffers=16MB'
"""


def write_file(project, image, *, is_upgraded):
    """The manual's file, with a service that stands for the writers."""
    document = yaml.safe_load(re.search(r"```yaml\n(.*?)```", MANUAL, re.DOTALL)[1])
    database = document["services"]["db"]
    database |= {"image": image, "command": ["sh", "-c", ENTRY_POINT.replace("$", "$$")], "stop_signal": "SIGINT"}
    database["environment"] |= {"PGDATA": "/var/lib/postgresql/data", "PGHOST": "/tmp"}
    database["deploy"]["labels"] |= {"shoal.backup.repository": str(project.parent), "shoal.backup.secret": "backup"}
    document["services"]["web"] = {"image": "busybox", "command": ["sleep", "1d"], "init": True}
    if is_upgraded:
        database["volumes"] = ["data18:/var/lib/postgresql"]
        database["environment"]["PGDATA"] = "/var/lib/postgresql/18/docker"
        document["volumes"]["data18"] = None
    (project / "compose.yaml").write_text(yaml.safe_dump(document))


def run(lab, project, script, *, succeeds=True):
    prologue = [
        f"cd {project}; unset DOCKER_API_VERSION",
        f"export DOCKER_CONFIG={project.parent} PATH={newer('docker').parent}:$PATH",
        f'shoal() {{ {SHOAL} "$@"; }}',
        "exec </dev/null",
    ]
    result = lab.run("m1", "bash", "-c", "\n".join([*prologue, script]), timeout_s=2 * DEADLINE_S)
    assert (result.returncode == 0) == succeeds, result.stdout + result.stderr
    return result.stdout + result.stderr


def test_the_recipe_keeps_all_rows_also_after_a_failed_attempt(tmp_path):
    section = MANUAL.partition("## Upgrade to a new major version")[2].partition("\n## ")[0]
    dump, load, go_back = re.findall(r"```sh\n(.*?)```", section, re.DOTALL)
    project = tmp_path / "shop"
    project.mkdir()
    (project / "db_password.txt").write_text("secret")
    (project / "backup.env").write_text(CREDENTIALS)
    plugins = {"cliPluginsExtraDirs": [str(NEWER / "usr/libexec/docker/cli-plugins")]}
    (tmp_path / "config.json").write_text(json.dumps(plugins))
    with running(f"{RUN}-major", managers=1, workers=1) as lab:
        swarm.form(lab)
        image = push_postgres(lab)
        shell = partial(run, lab, project)

        def query(sql):
            return shell(f"shoal exec -T shop_db -- psql -U postgres -At -c '{sql}'").strip()

        write_file(project, image, is_upgraded=False)
        shell("docker secret create backup backup.env && shoal deploy shop")
        query("CREATE TABLE entries AS SELECT generate_series(1, 500) AS id")
        shell(dump)
        write_file(project, image, is_upgraded=True)

        complete = (project / "dump.sql").read_text()
        (project / "dump.sql").write_text(complete.replace("COPY public.entries", "COPY public.missing"))
        assert 'relation "public.missing" does not exist' in shell(load, succeeds=False)
        assert shell("docker service ls --filter name=shop_web --format '{{.Replicas}}'").strip() == "0/0"
        shell("shoal volume backup shop_db")
        shell(go_back)
        assert query("SELECT count(*) FROM entries") == "500"

        (project / "dump.sql").write_text(complete)
        shell(load)
        assert query("SELECT count(*) FROM entries") == "500"
        assert shell("docker service ls --filter name=shop_web --format '{{.Replicas}}'").strip() == "1/1"
        assert query("SHOW data_directory") == "/var/lib/postgresql/18/docker"
        assert "has no backup" in shell("shoal volume restore shop_db --replace --yes", succeeds=False)
        assert "--return-to-data=shop_data" in shell("shoal deploy shop -f compose-17.yaml", succeeds=False)
