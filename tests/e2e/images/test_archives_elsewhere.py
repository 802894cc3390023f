"""What clients of today save here, an older dockerd loads, and the other way round."""

from lab.dockerd import dockerd, load
from lab.unixhttp import ask
from tests.e2e.conftest import RUN
from tests.integration.shoald import running
from tests.support.image_api import build_messages


def test_dockerd_loads_a_saved_archive_in_the_current_format() -> None:
    with running() as api, dockerd(f"{RUN}-archives") as lab:
        now, socket = api.at("1.44"), lab.socket("m1")
        build_messages(now, "FROM busybox", "RUN echo 1 >/one", "LABEL a=1", t="travels:v1")
        build_messages(now, "FROM travels:v1", "RUN echo 2 >/two", t="travels:v2")
        ours = now("GET", "/images/get", names="travels").body
        load(socket, ours)
        for name in ("travels:v1", "travels:v2"):
            there, here = ask(socket, "GET", f"/images/{name}/json").value, now.ok("GET", f"/images/{name}/json")
            assert (there["Id"], there["RootFS"]["Layers"]) == (here["Id"], here["RootFS"]["Layers"])
            assert ask(socket, "DELETE", f"/images/{name}").status in (200, 409)
        theirs = ask(socket, "GET", "/images/busybox/get").body
        assert b"Loaded image: busybox:latest" in now("POST", "/images/load", theirs).body
