"""Registry logins, the choice of a daemon, and the spec of a one-off task."""

import base64
import json
from pathlib import Path

import pytest

from api.types.auth import decode_auth
from api.types.swarm import ContainerSpec, EndpointSpec, NetworkAttachmentConfig, PortConfig, ServiceSpec, TaskSpec
from cli.swarm.common.logins import auth_header
from cli.swarm.oneoff.spec import Overrides, make_one_off_spec
from manager.controlapi.validate import service_spec


@pytest.fixture
def config(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.delenv("DOCKER_HOST", raising=False)
    monkeypatch.delenv("DOCKER_AUTH_CONFIG", raising=False)
    monkeypatch.delenv("DOCKER_CONTEXT", raising=False)
    return tmp_path / "config.json"


def test_a_login_goes_only_to_its_registry(config: Path) -> None:
    auths = {"https://index.docker.io/v1/": {"auth": base64.b64encode(b"hub:a:b").decode()}}
    config.write_text(json.dumps({"auths": auths, "credHelpers": {"r.test:5000": "fake", "gone.test": "absent"}}))
    helper = config.with_name("docker-credential-fake")
    helper.write_text("""#!/bin/sh\necho '{"Username": "helper", "Secret": "c"}'\n""")
    helper.chmod(0o755)
    images = ("me/app:1", "r.test:5000/app", "other.test/app", "gone.test/app")
    logins = [decode_auth(auth_header(image).get("X-Registry-Auth", "")) for image in images]
    assert [login and (login.username, login.password) for login in logins] == [
        ("hub", "a:b"),
        ("helper", "c"),
        None,
        None,
    ]


def test_logins_of_the_environment_come_first(config: Path, monkeypatch, capsys) -> None:
    def auths(**users: str) -> str:
        encoded = {f"{host}.test": base64.b64encode(f"{user}:key".encode()).decode() for host, user in users.items()}
        return json.dumps({"auths": {host: {"auth": auth} for host, auth in encoded.items()}})

    def users() -> list[str]:
        return [decode_auth(auth_header(f"{host}.test/app")["X-Registry-Auth"]).username for host in "ab"]

    config.write_text(auths(a="stored", b="stored"))
    monkeypatch.setenv("DOCKER_AUTH_CONFIG", auths(a="job"))
    assert (users(), capsys.readouterr().err) == (["job", "stored"], "")
    for invalid in ("hunter2", '["hunter2"]', '{"auths": {"a.test": "hunter2"}}'):
        monkeypatch.setenv("DOCKER_AUTH_CONFIG", invalid)
        assert users() == ["stored", "stored"]
        (warning,) = capsys.readouterr().err.splitlines()
        assert "DOCKER_AUTH_CONFIG is ignored" in warning
        assert "hunter2" not in warning


def test_no_request_reaches_a_one_off_task() -> None:
    container = ContainerSpec(
        image="app", command=["entry"], args=["serve"], env=["A=1", "B=2"], labels={"proxy": "on"}
    )
    service = ServiceSpec(
        name="n" * 63,
        labels={"traefik.enable": "true", "shoal.after": "db", "shoal.run.privileged": "true"},
        task_template=TaskSpec(
            container_spec=container, networks=[NetworkAttachmentConfig(target="n", aliases=["web"])]
        ),
        endpoint_spec=EndpointSpec(ports=[PortConfig(target_port=80)]),
    )
    spec = service_spec(make_one_off_spec(service, Overrides(args=["migrate"], env=["B=3"]), "abc123", "node"))
    assert sorted(spec.labels) == ["com.docker.compose.oneoff", "shoal.run.privileged"]
    assert (spec.endpoint_spec, spec.task_template.networks[0].aliases) == (None, [])
    made = spec.task_template.container_spec
    assert made.command == ["entry"]
    assert made.args == ["migrate"]
    assert made.env == ["A=1", "B=3"]
    assert "proxy" not in made.labels
    made = make_one_off_spec(
        service, Overrides(entrypoint="", args=["sh", "-x"]), "abc123", ""
    ).task_template.container_spec
    assert (made.command, made.args) == (["sh"], ["-x"])
