"""Clients that read only the status of a request with an archive, as docker-squash does."""

import socket

import pytest

from tests.differential.generator.framing.operations import archives
from tests.integration.shoald import Api
from tests.support.waiting import until

pytestmark = pytest.mark.root


def test_a_load_is_finished_after_the_client_has_hung_up(images: Api) -> None:
    body = archives()[b"image.tar"]
    with socket.socket(socket.AF_UNIX) as client:
        client.connect(str(images.path))
        client.sendall(b"POST /images/load HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body))
        assert client.recv(12) == b"HTTP/1.1 200"
    until(lambda: images("GET", "/images/gen-loaded:v1/json").status == 200, what="the image")


@pytest.mark.parametrize("target", [b"/images/load", b"/images/create?fromSrc=-&repo=gen-loaded:v1"])
def test_an_incomplete_body_makes_no_image_even_if_its_archive_is_whole(images: Api, target: bytes) -> None:
    body = archives()[b"image.tar"]
    with socket.socket(socket.AF_UNIX) as client:
        client.connect(str(images.path))
        client.sendall(b"POST %b HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n%b" % (target, len(body) + 1, body))
        client.shutdown(socket.SHUT_WR)
        assert b"the request body is incomplete" in client.makefile("rb").read()
    assert images("GET", "/images/gen-loaded:v1/json").status == 404
