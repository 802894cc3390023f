"""Which daemon a command addresses, beside the docker CLI."""

import subprocess

import pytest

from api.client.target import resolve
from api.errors import InvalidArgument, NotFound
from cli.main import main
from lab.paths import newer


@pytest.fixture(scope="module")
def config(tmp_path_factory):
    environment = {"DOCKER_CONFIG": str(tmp_path_factory.mktemp("docker"))}
    for words in ("create aa --docker host=ssh://me@a:22", "create bb --docker host=tcp://b:1", "use aa"):
        subprocess.run([newer("docker"), "context", *words.split()], env=environment, check=True, capture_output=True)
    return environment


@pytest.mark.parametrize(
    ("host", "context", "variables"),
    [
        (None, None, {}),
        (None, None, {"DOCKER_CONTEXT": "bb"}),
        (None, None, {"DOCKER_HOST": "tcp://env:2"}),
        (None, None, {"DOCKER_HOST": "tcp://env"}),
        (None, None, {"DOCKER_HOST": "", "DOCKER_CONTEXT": "bb"}),
        (None, None, {"DOCKER_HOST": "ssh://env", "DOCKER_CONTEXT": "bb"}),
        ("flag:3", None, {"DOCKER_HOST": "ssh://env"}),
        ("tcp://[::1]:3", None, {"DOCKER_CONTEXT": "bb"}),
        (None, "bb", {"DOCKER_HOST": "ssh://env"}),
        (None, "default", {"DOCKER_HOST": "unix:///env"}),
    ],
)
def test_the_target_is_that_of_the_docker_cli(config, host, context, variables):
    flags = [*(["-H", host] if host else []), *(["--context", context] if context else [])]
    command = [newer("docker"), *flags, "context", "inspect", "--format={{.Endpoints.docker.Host}}"]
    expected = subprocess.check_output(command, env=config | variables, text=True).strip()
    assert resolve(host, context, config | variables).host == expected


@pytest.mark.parametrize("host", ["", "ssh://", "ssh://me:secret@a", "http://a", "tcp://a:port", "fd://"])
def test_a_bad_address_is_refused_without_its_password(host):
    with pytest.raises(InvalidArgument) as refused:
        resolve(host, None, {})
    assert "secret" not in refused.value.message


def test_a_missing_context_does_not_fall_back_to_this_host(config):
    with pytest.raises(NotFound, match="gone"):
        resolve(None, None, config | {"DOCKER_CONTEXT": "gone"})


@pytest.mark.parametrize(
    "words", ["status", "promote a", "volume restore a --replace", "http", "ca status", "logs a", "plan -c x a"]
)
def test_swarm_commands_follow_docker_host(words, tmp_path, monkeypatch, capsys):
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path}/a")
    assert main(words.split()) == 1
    assert f"unix://{tmp_path}/a" in capsys.readouterr().err
    assert main(["-H", f"unix://{tmp_path}/b", *words.split()]) == 1
    assert f"unix://{tmp_path}/b" in capsys.readouterr().err


def test_a_host_command_says_that_it_ignores_a_remote_target(tmp_path, monkeypatch, capsys):
    monkeypatch.setenv("DOCKER_HOST", "ssh://production")
    assert main(["recover", "-H", f"unix://{tmp_path}/a"]) == 1
    assert "not on ssh://production" in capsys.readouterr().err
    assert main(["-H", "ssh://production", "recover"]) == 1
    assert "acts on this host" in capsys.readouterr().err


def test_a_damaged_configuration_does_not_select_this_host(tmp_path):
    (tmp_path / "config.json").write_text('{"currentContext": "other",')
    with pytest.raises(InvalidArgument, match=r"config\.json"):
        resolve(environment={"DOCKER_CONFIG": str(tmp_path)})


def test_a_client_without_a_swarm_names_the_command_that_creates_one(tmp_path, monkeypatch, capsys):
    default = f"unix://{tmp_path}/run/shoal.sock"
    for module in ("api.client.target", "cli.swarm.common.connection"):
        monkeypatch.setattr(f"{module}.DEFAULT_HOST", default)
    for variable in ("DOCKER_HOST", "DOCKER_CONTEXT"):
        monkeypatch.delenv(variable, raising=False)
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    assert main(["ls"]) == 1
    assert "run shoal node add USER@HOST" in capsys.readouterr().err
    (tmp_path / "run").mkdir()  # a node whose daemon is stopped
    assert main(["ls"]) == 1
    assert "node add" not in capsys.readouterr().err
