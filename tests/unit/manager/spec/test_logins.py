"""A stored login goes to the registry for which it was given, and to no other."""

import base64
import json

import pytest
from msgspec.structs import replace

from api.types.objects import UpdateStatus
from api.types.swarm import ContainerSpec, TaskSpec
from manager.spec.logins import earlier_login_for, login_for, with_login
from tests.unit.manager import make


def template(image):
    return TaskSpec(container_spec=ContainerSpec(image=image))


@pytest.mark.parametrize(
    ("server", "image", "is_sent"),
    [
        ("127.0.0.1:5001", "127.0.0.1:5001/app", True),
        ("https://127.0.0.1:5001/v2/", "127.0.0.1:5001/app", True),
        ("https://index.docker.io/v1/", "ann/app", True),
        ("127.0.0.1:5001", "localhost:5001/app:2", True),
        ("127.0.0.1:5001", "127.0.0.1:5002/app", False),
        ("127.0.0.1:5001", "ann/app", False),
        ("", "ann/app", False),
    ],
)
def test_a_login_of_release_0_4_0_serves_its_own_registry_and_that_of_the_running_image(server, image, is_sent):
    auth = base64.b64encode(json.dumps({"username": "a", "password": "b", "serveraddress": server}).encode()).decode()
    before = make.service(task=template("localhost:5001/app"), registry_auth=auth)
    after = with_login(before, make.service(task=template(image)), "")
    assert login_for(after, template(image)) == (auth if is_sent else "")


def after(*updates):
    """A service that was created with the first image and login, and updated with the others."""
    (image, auth), *later = updates
    service = make.service(task=template(image), registry_auth=auth)
    for image, auth in later:
        service = with_login(service, replace(service, spec=replace(service.spec, task_template=template(image))), auth)
    return service


@pytest.mark.parametrize(
    ("updates", "image", "logins"),
    [
        ([("r.test/a:1", "A"), ("r.test/b:1", "B")], "r.test/a:1", ("B", "A")),
        ([("r.test/a:1", "A"), ("r.test/a:2", "B")], "r.test/a:1", ("B", "A")),
        ([("r.test/a:1", "A"), ("r.test/a:2", "A")], "r.test/a:1", ("A", "")),
        ([("r.test/a:1", "A"), ("r.test/c:1", ""), ("r.test/b:1", "B")], "r.test/c:1", ("B", "A")),
        ([("r.test:5/a@sha256:1", "A"), *(("r.test:5/b", f"B{n}") for n in range(9))], "r.test:5/a:2", ("B8", "A")),
        ([("r.test/a", "A"), ("r.test/b", "B"), ("r.test/a", ""), ("r.test/b", "C")], "r.test/a", ("C", "A")),
        # Not for an update that brings a login, for another repository, or for another registry.
        ([("r.test/a:1", "A"), ("r.test/a:2", "B")], "r.test/a:2", ("B", "")),
        ([("r.test/a:1", "A"), ("r.test/b:1", "B")], "r.test/c:1", ("B", "")),
        ([("r.test/a:1", "A"), ("r.test/b:1", "B")], "s.test/a:1", ("", "")),
        ([("r.test/a:1", "A"), ("s.test/a:1", ""), ("s.test/b:1", "B")], "s.test/a:1", ("B", "")),
    ],
)
def test_an_earlier_image_gets_the_newest_login_and_then_its_own(updates, image, logins):
    service = after(*updates)
    assert (login_for(service, template(image)), earlier_login_for(service, template(image))) == logins


def test_a_rollback_to_the_same_image_gets_the_earlier_login_too():
    service = after(("r.test/a:1", "A"), ("r.test/a:1", "wrong"))
    assert earlier_login_for(service, template("r.test/a:1")) == ""
    service = replace(service, update_status=UpdateStatus(state="rollback_started"))
    assert earlier_login_for(service, template("r.test/a:1")) == "A"


def test_a_service_keeps_a_bounded_number_of_logins():
    service = after(*((f"r.test/app{number // 4}", f"token{number}") for number in range(40)))
    assert [login.auth for login in service.given_logins] == [f"token{n}" for n in (30, 31, 34, 35, 38, 39)]
