"""Which builds share kept files."""

import pytest

from worker.engine.buildkit.filesync.projects import identify_project
from worker.engine.buildkit.messages import Exporter


def project(names: str = "", compose: str = "", git: str = "", path: str = ".") -> str:
    """`compose`: PROJECT/SERVICE."""
    labels = dict(zip(("com.docker.compose.project", "com.docker.compose.service"), compose.split("/"), strict=False))
    options = {"vcs:source": git, "vcs:localdir:context": path}
    return identify_project(labels, [Exporter(type="moby", attributes={"name": names})], options)


def test_different_projects_share_no_files() -> None:
    projects = [
        project("shop"),
        project("blog"),
        project("all:shop"),
        project("all:blog"),
        project("registry.example:5000/shop"),
        project("shop", "docker/web"),
        project("blog", "docker/web"),
        project("shoal-build:1-0", "shop/web"),
        project("shoal-build:1-0", "shop/admin"),
        project("shoal-build:1-0", "blog/web"),
        project("all:shop", git="https://git.example/shop"),
        project("all:blog", git="https://git.example/blog"),
        project(git="https://git.example/shop", path="a/web"),
        project(git="https://git.example/shop", path="b/web"),
    ]
    assert len(set(projects) - {""}) == len(projects)


def test_a_new_tag_is_the_same_project_if_it_has_a_remote() -> None:
    remote = "https://git.example/shop"
    assert project("shop:1", git=remote) == project("docker.io/library/shop:2, shop", git=remote) != ""
    assert project("shop") == project("docker.io/library/shop:latest") != ""


def test_a_deployment_and_its_dry_run_are_the_same_project() -> None:
    assert project("shoal-build:1-0", "shop/web") == project("shop-web,shoal-build:2-0", "shop/web") != ""


@pytest.mark.parametrize("names", ["", "Not A Name", "shoal-build:1-0"])
def test_a_build_without_a_name_has_no_project(names: str) -> None:
    assert project(names) == ""
