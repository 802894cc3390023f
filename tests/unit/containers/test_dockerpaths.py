"""What a bind of dockerd's own paths means on a host without dockerd."""

import socket
from pathlib import Path

import pytest

from worker.engine.containers import dockerpaths
from worker.engine.containers.dockerpaths import DockerPaths


@pytest.fixture
def docker_socket(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Where dockerd would listen."""
    path = tmp_path / "docker.sock"
    monkeypatch.setattr(dockerpaths, "SOCKETS", (str(path),))
    return path


async def test_leftover_files_do_not_count_as_an_installed_dockerd(docker_socket: Path, tmp_path: Path) -> None:
    ours = tmp_path / "ours.sock"
    with socket.socket(socket.AF_UNIX) as link:
        link.bind(str(ours))
        link.listen()
        engine = DockerPaths(ours, tmp_path)
        assert await engine.of(str(docker_socket)) == ours, "nothing is there"
        docker_socket.touch()
        assert await engine.of(str(docker_socket)) == ours, (
            "a container with the host's /var/run and the socket left it"
        )
        docker_socket.write_text("mine")
        assert await engine.of(str(docker_socket)) is None


async def test_dockerds_directories_map_to_shoals(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(dockerpaths, "DATA", str(tmp_path / "docker"))
    monkeypatch.setattr(dockerpaths, "VOLUMES", str(tmp_path / "docker/volumes"))
    engine = DockerPaths(None, tmp_path / "shoal")
    (tmp_path / "shoal/containers/one").mkdir(parents=True)
    (tmp_path / "docker/containers").mkdir(parents=True)  # left by a bind of an earlier release
    assert await engine.of(f"{tmp_path}/docker/containers") == tmp_path / "shoal/containers"
    assert await engine.of(f"{tmp_path}/docker/containers/one") == tmp_path / "shoal/containers/one"
    assert await engine.of(f"{tmp_path}/docker/containers/absent") is None
    assert await engine.of(f"{tmp_path}/docker/containers/../../etc") is None
    assert await engine.of(f"{tmp_path}/docker/") == tmp_path / "shoal"
    assert await engine.of(f"{tmp_path}/docker/volumes") == tmp_path / "shoal/volumes"
    assert await engine.of(f"{tmp_path}/docker/other") is None
    (tmp_path / "docker/image").mkdir(parents=True)
    assert await engine.of(f"{tmp_path}/docker") is None, "a dockerd has its data there"
    assert await engine.of(f"{tmp_path}/docker/containers") is None


async def test_a_link_to_the_own_socket_is_no_other_engine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise its containers would keep a dead socket after that was created again."""
    ours, link = tmp_path / "shoal.sock", tmp_path / "docker.sock"
    link.symlink_to(ours)
    monkeypatch.setattr(dockerpaths, "SOCKETS", (str(link),))
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(ours))
        listener.listen()
        assert await DockerPaths(ours, tmp_path).of(str(link)) == ours
        assert await DockerPaths(tmp_path / "other.sock", tmp_path).of(str(link)) is None
