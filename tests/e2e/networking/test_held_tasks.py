"""A node compares a new task's responses with those of an old task on another node, also if it runs no HTTP proxy."""

from api.types.labels import DEPLOYED_BY
from lab import swarm
from lab.lab import running
from tests.e2e.client import ModernDocker
from tests.e2e.conftest import RUN
from tests.support.https import get, labels, shoald, wait_served
from tests.support.waiting import until

SERVER = r"""
mkdir -p /www/cgi-bin && cd /www
printf '#!/bin/sh\nprintf "HTTP/1.0 $STATUS x\\r\\n\\r\\n$STATUS"\n' >cgi-bin/index.cgi
chmod +x cgi-bin/index.cgi && exec httpd -f
"""


def test_a_node_without_a_proxy_holds_a_broken_version_and_passes_a_good_one() -> None:
    with running(f"{RUN}-held", managers=1, workers=1) as lab:
        swarm.form(lab)
        docker = ModernDocker(lab.socket("m1"))
        shoald(lab, "http", "set", "--constraint=node.role==manager")
        options = [*labels("shop.test", tls="off"), f"--label={DEPLOYED_BY}=shoal", "--update-order=start-first"]
        options += ["--stop-signal=KILL", "--constraint=node.role==manager", "--env=STATUS=200"]
        docker.ok("service", "create", "--name=shop", *options, "busybox", "sh", "-c", SERVER)
        wait_served(lab, "m1", "shop.test")

        move = ("--constraint-rm=node.role==manager", "--constraint-add=node.role==worker")
        docker.ok("service", "update", "--detach", *move, "--env-add=STATUS=500", "shop")

        def is_held() -> bool:
            assert get(lab, "m1", "shop.test").status == 200
            return "gives 500 Internal Server Error, and the old version gave 200 OK before" in shoald(
                lab, "status", "shop"
            )

        until(is_held, what="the held task")
        docker.ok("service", "update", "--detach", "--env-add=STATUS=202", "shop")
        wait_served(lab, "m1", "shop.test", status=202)
