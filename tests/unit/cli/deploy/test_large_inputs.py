"""An input that is far too large gets a message that names it, and is not read to its end."""

import os
import shutil
from unittest import mock

import pytest

from api.errors import InvalidArgument
from api.types.values import Layout, Value, ValuesView
from cli.swarm.common import compose, composeplugin, envfiles, userfiles
from cli.swarm.common.compose import Project
from cli.swarm.deploy.model import Workstation
from cli.swarm.deploy.translate.stack import translate
from cli.swarm.deploy.values.sources import find_sources
from cli.swarm.deploy.values.stored import Stored
from cli.swarm.site.files import content_of
from manager.controlapi.capacity import check_size
from tests.support.calls import counted_calls
from tests.unit.cli.deploy.test_translation import spec_of


def sparse_file(path, size):
    with path.open("wb") as file:
        file.truncate(size)
    return path


def project_with(directory, monkeypatch, script):
    (directory / "docker").write_text(f"#!/bin/sh\n{script}\n")
    (directory / "docker").chmod(0o755)
    monkeypatch.setenv("PATH", f"{directory}:{os.environ['PATH']}")
    return Project("shop", os.environ, files=[str(directory / "compose.yaml")])


@pytest.mark.parametrize("read", [envfiles.read_names, lambda path: content_of(path, "--credentials")])
def test_a_huge_file_is_refused(tmp_path, read):
    with pytest.raises(InvalidArgument, match="huge: it is larger than 10000000 bytes"):
        read(sparse_file(tmp_path / "huge", 1 << 40))


@pytest.mark.parametrize(
    ("kind", "size", "message"),
    [
        ("secrets", 500 << 10, "a secret must be smaller than 500 KiB. Encrypt"),
        ("secrets", 1 << 40, "a secret must be smaller than 500 KiB. Encrypt"),
        ("configs", 1 << 40, "a config must be smaller than 1000 KiB. COPY"),
        ("configs", 500 << 10, None),
    ],
)
def test_a_large_secret_or_config_gets_its_own_limit(tmp_path, monkeypatch, kind, size, message):
    sparse_file(tmp_path / "large", size)
    read = project_with(tmp_path, monkeypatch, "").read
    workstation = Workstation(
        read=read, variable={}.get, is_project_path=bool, copy_of=lambda path: None, is_manager=True
    )
    config = {"services": {"a": {"image": "app", kind: [{"source": "key"}]}}, kind: {"key": {"file": "large"}}}
    if message is None:
        assert len(translate("s", config, workstation)[0].files[0].spec.data) == size
    else:
        with pytest.raises(InvalidArgument, match=message):
            translate("s", config, workstation)


def test_a_range_of_ports_has_a_limit():
    ports = [{"target": number, "published": str(number)} for number in range(1, 10_002)]
    assert len(spec_of(ports=ports[:1000] * 2).endpoint_spec.ports) == 1000
    check_size(spec_of(ports=ports[:9000]))  # the client must not refuse what the managers accept
    with pytest.raises(InvalidArgument, match="10001 ports, and a service can publish at most 10000"):
        spec_of(ports=ports)


@pytest.mark.parametrize(
    ("script", "message"),
    [
        ("kill -9 $$", "Compose was killed by signal 9"),
        ("while :; do :; done", "more than 1 s of CPU time"),
        ('case "$*" in *version*) ;; *) exit 255 ;; esac', "Compose exited with status 255"),
        (f"echo '{'[' * 5000}{']' * 5000}'", "nested more than 100 levels"),
        (f"echo '{'[' * 500}{']' * 500}'", "nested more than 100 levels"),
    ],
    ids=["killed", "endless", "silent", "too deep to parse", "too deep to walk"],
)
def test_an_unreadable_project_gets_a_reason(tmp_path, monkeypatch, script, message):
    with mock.patch.object(compose, "COMPOSE_CPU_S", 1), pytest.raises(InvalidArgument, match=message):
        project_with(tmp_path, monkeypatch, script).load_config([])


def test_anchors_and_nesting_are_limited_before_compose_reads_them(tmp_path):
    anchors = "x-0: &a0 [a]\n" + "".join(f"x-{n}: &a{n} [{', '.join([f'*a{n - 1}'] * 9)}]\n" for n in range(1, 10))
    for text, message in ((anchors, "expands to more than"), (f"x: {'[' * 600}{']' * 600}", userfiles.TOO_DEEP)):
        (tmp_path / "compose.yaml").write_text(text)
        with pytest.raises(InvalidArgument, match=message):
            find_sources([str(tmp_path / "compose.yaml")], str)


def test_the_versions_of_a_variable_are_found_without_a_scan():
    values = [Value(file=".env", name=f"V{number % 100}", data=b"%d" % number) for number in range(200)]
    stored = Stored(ValuesView(layout=Layout(files=["compose.yaml"], variable_files=[".env"]), values=values))
    with counted_calls("api") as calls:
        assert [value.data for value in stored.versions_of((".env", "V7"))] == [b"7", b"107"]
    assert calls.total() == 0


def test_the_plugin_is_the_one_that_the_docker_cli_would_run(tmp_path):
    def install(path):
        path.parent.mkdir(exist_ok=True)
        return str(shutil.copy("/bin/true", path))

    environment, docker = {"DOCKER_CONFIG": str(tmp_path)}, install(tmp_path / "docker")
    own = install(tmp_path / "cli-plugins/docker-compose")
    assert composeplugin.find_plugin(docker, environment) == own
    extra = install(tmp_path / "extra/docker-compose")
    (tmp_path / "config.json").write_text(f'{{"cliPluginsExtraDirs": ["{tmp_path}/none", "{tmp_path}/extra"]}}')
    assert composeplugin.find_plugin(docker, environment) == extra
    (tmp_path / "docker").write_text("#!/bin/sh\nexec podman $@\n")
    assert composeplugin.find_plugin(docker, environment) is None
