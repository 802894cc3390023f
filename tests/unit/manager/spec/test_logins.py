"""A stored login goes to the registry for which it was given, and to no other."""

from __future__ import annotations

import base64
import json

import pytest

from api.types.swarm import ContainerSpec, TaskSpec
from manager.spec.logins import login_for, with_login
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
