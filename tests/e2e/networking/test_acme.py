"""Certificates from an ACME server, which is Pebble inside the lab."""

import json
from collections.abc import Iterator
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
from cryptography import x509

from lab import swarm
from lab.lab import Lab, running
from tests.e2e.conftest import RUN
from tests.e2e.network_load import app
from tests.support.https import OUTSIDE, Pebble, get, labels, no_failed_request, shoald, wait_served
from tests.support.swarm_cli import cli
from tests.support.waiting import until

NODES = ("m1", "m2", "m3")
LIFETIME_S = 45
ORDERED, ISSUED = "Added order", "Issued certificate serial"


@pytest.fixture
def lab() -> Iterator[Lab]:
    with running(f"{RUN}-acme", managers=3) as lab:
        swarm.form(lab)
        yield lab


def certificate(lab: Lab, service: str) -> dict[str, Any]:
    (report,) = json.loads(shoald(lab, "status", "--json", service))
    return report["Http"]["Certificates"][0]


def wait_error(lab: Lab, service: str, text: str) -> dict[str, Any]:
    def failed() -> dict[str, Any] | None:
        return found if text in (found := certificate(lab, service))["Error"] else None

    return until(failed, what=f"the error {text!r}", interval_s=0.5)


def test_one_certificate_for_a_service_is_issued_and_renewed_before_it_expires(tmp_path: Path) -> None:
    hosts = ("shop.test", "www.shop.test")
    with running(f"{RUN}-acme", managers=1) as lab:
        swarm.form(lab)
        pebble = Pebble(lab, tmp_path, lifetime_s=24)
        for host in hosts:
            pebble.resolve(host, "m1")
        roots = pebble.start()
        try:
            script = "touch /etc/index.html; exec httpd -f -h /etc"
            cli(lab).ok("service", "create", *labels(",".join(hosts)), "busybox", "sh", "-c", script)
            wait_served(lab, "m1", "shop.test", status=308)
            shoald(lab, "http", "set", *pebble.settings, "--accept-terms")
            first = wait_served(lab, "m1", hosts[0], roots).certificate
            second = wait_served(lab, "m1", hosts[1], roots, unlike=first).certificate
        finally:
            pebble.stop()
    old, new = map(x509.load_der_x509_certificate, (first, second))
    assert timedelta(seconds=15) <= new.not_valid_before_utc - old.not_valid_before_utc < timedelta(seconds=24)
    assert new.public_key() != old.public_key()
    for certificate in (old, new):
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        assert sorted(names.get_values_for_type(x509.DNSName)) == list(hosts)


def test_issue_renewal_and_a_ca_that_is_down(lab: Lab, tmp_path: Path) -> None:
    pebble = Pebble(lab, tmp_path, lifetime_s=LIFETIME_S)
    pebble.resolve("shop.test", "m3")
    roots = pebble.start()
    try:
        app(lab, "shop", *labels("shop.test"), replicas=1)
        shoald(lab, "http", "set", *pebble.settings, "--acme-email=ops@shop.test", node="m2")
        wait_error(lab, "shop", "terms of service are not accepted")
        assert pebble.count("/dir -> ") == 0
        shoald(lab, "http", "set", "--accept-terms")
        (first,) = {wait_served(lab, node, "shop.test", roots).certificate for node in NODES}
        with no_failed_request(lab, NODES[:2], "shop.test", roots):
            (second,) = {wait_served(lab, node, "shop.test", roots, unlike=first).certificate for node in NODES}
            assert (pebble.count(ORDERED), pebble.count(ISSUED)) == (2, 2)
            pebble.stop()
            shoald(lab, "http", "renew", "shop.test")
            assert wait_error(lab, "shop", "Connection refused")["State"] == "valid"
            assert get(lab, "m1", "shop.test", roots).certificate == second
        wait_served(lab, "m1", "shop.test", pebble.start())
    finally:
        pebble.stop()


def test_a_new_leader_continues_the_order_and_a_refusal_is_reported(lab: Lab, tmp_path: Path) -> None:
    leader = next(row["Hostname"] for row in swarm.nodes(lab, "m1") if row["ManagerStatus"] == "Leader")
    other = next(node for node in NODES if node != leader)
    pebble = Pebble(lab, tmp_path)
    pebble.resolve("shop.test", other)
    pebble.resolve("elsewhere.test", OUTSIDE)
    roots = pebble.start()
    try:
        app(lab, "shop", *labels("shop.test"), replicas=1)
        shoald(lab, "http", "set", *pebble.settings)
        assert cli(lab).http("POST", "/swarm/http/settings", {"AcmeAcceptTerms": True}).status == 200
        until(lambda: pebble.count("POST /chalZ/") > 0, what="the challenge")
        lab.kill(leader)
        assert pebble.count(ISSUED) == 0, "the order was complete before the leader was killed"
        wait_served(lab, other, "shop.test", roots)
        lab.start(leader)
        wait_served(lab, leader, "shop.test", roots)
        assert (pebble.count(ORDERED), pebble.count(ISSUED)) == (1, 1)

        cli(lab).ok("service", "rm", "shop")
        app(lab, "shop", *labels("shop.test"), replicas=1)
        wait_served(lab, other, "shop.test", roots)
        pebble.resolve("here.test", other)
        app(lab, "other", *labels("elsewhere.test,here.test"), replicas=0)
        wait_served(lab, other, "here.test", roots, status=503)
        failed = wait_error(lab, "other", "connection")
        assert "http://elsewhere.test:80/.well-known/acme-challenge/" in failed["Error"]
        assert (failed["State"], pebble.count(ORDERED), pebble.count(ISSUED)) == ("missing", 3, 2)
        assert "other has no certificate for elsewhere.test" in lab.run("m1", "shoal", "doctor").stdout
    finally:
        pebble.stop()
