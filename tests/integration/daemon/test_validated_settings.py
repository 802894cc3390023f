"""What `--validate` accepts starts, and what cannot start is refused by it."""

from __future__ import annotations

import json
import os
import shutil
import signal
from pathlib import Path
from typing import Any

import pytest

from api.errors import InvalidArgument
from daemon.config import settings
from daemon.main import main
from lab.paths import TOOLS
from lab.wait import until
from tests.integration.shoald import NEWEST, Api, running
from tests.support.doctor import doctor

pytestmark = pytest.mark.root


def flags(tmp_path: Path, content: dict[str, Any]) -> list[str]:
    (tmp_path / "daemon.json").write_text(json.dumps(content))
    return ["--config-file", str(tmp_path / "daemon.json")]


def subnets(api: Api, network: str) -> list[str]:
    return [pool["Subnet"] for pool in api.at(NEWEST).ok("GET", f"/networks/{network}")["IPAM"]["Config"]]


def test_pools_in_the_forms_of_dockerd(tmp_path: Path) -> None:
    pools = [{"Base": "172.17.0.0/12", "Size": 20}, {"base": "fd00:77::/56", "size": 64}]
    with running(*flags(tmp_path, {"default-address-pools": pools, "ipv6": True, "mtu": 0})) as api:
        api.at(NEWEST).ok("POST", "/networks/create", {"Name": "dual", "EnableIPv6": True})
        assert subnets(api, "bridge") == ["172.16.0.0/20", "fd00:77::/64"]
        assert subnets(api, "dual") == ["172.16.16.0/20", "fd00:77:0:1::/64"]


def test_host_bits_in_fixed_cidr_and_cdi_turned_off(tmp_path: Path) -> None:
    content = {"bip": "192.168.1.5/24", "fixed-cidr": "192.168.1.5/25", "features": {"cdi": False}}
    with running(*flags(tmp_path, content)) as api:
        assert api.at(NEWEST).ok("GET", "/networks/bridge")["IPAM"]["Config"][0]["IPRange"] == "192.168.1.0/25"
        assert not api.at(NEWEST).ok("GET", "/info").get("CDISpecDirs")
        assert api.at(NEWEST)("POST", "/plugins/pull").status == 400


@pytest.mark.parametrize(
    ("content", "key"),
    [
        ({"default-address-pools": [{"base": "10.0.0.0/8", "size": 33}]}, "default-address-pools"),
        ({"default-address-pools": [{"base": "10.0.0.0/8", "size": 32}]}, "default-address-pools"),
        ({"default-address-pools": [{"base": "fe80::/56", "size": 64}], "ipv6": True}, "default-address-pools"),
        ({"mtu": 1200, "ipv6": True}, "mtu"),
        ({"mtu": 10}, "mtu"),
        ({"mtu": 70000}, "mtu"),
        ({"bip": "10.1.0.1/24", "fixed-cidr": "10.2.0.0/24"}, "fixed-cidr"),
        ({"bip": "fd00::1/64"}, "bip"),
        ({"bip": "10.1.0.1/32"}, "bip"),
        ({"ipv6": True, "fixed-cidr-v6": "fe80::/64"}, "fixed-cidr-v6"),
        ({"ipv6": True, "bip6": "fd00:1::1/64", "fixed-cidr-v6": "fd00:2::/64"}, "fixed-cidr-v6"),
        ({"bip": "10.1.0.1/24", "default-gateway": "10.2.0.1"}, "default-gateway"),
        ({"bridge": "a name that is too long"}, "bridge"),
    ],
)
def test_settings_that_cannot_start_are_refused_by_validation(
    tmp_path: Path, content: dict[str, Any], key: str
) -> None:
    with pytest.raises(InvalidArgument, match=key):
        settings.load(flags(tmp_path, content))


@pytest.mark.parametrize(
    ("content", "key"),
    [
        ({"group": "no-such-group"}, "group"),
        ({"pidfile": "/tmp"}, "pidfile"),
        ({"bridge": "lo"}, "bridge"),
        ({"runtimes": {"own": {"path": "/absent"}}, "default-runtime": "own"}, "default-runtime"),
        ({"log-opts": {"max-size": "ten"}}, "log-opts"),
        ({"log-opts": {"max-fiel": "3"}}, "log-opts"),
        ({"tls": True, "tlscert": "/dev/null", "tlskey": "/dev/null"}, "/dev/null"),
        ({"ui": "127.0.0.1:9000", "metrics-addr": "127.0.0.1:9000"}, "ui"),
        ({"metrics-addr": "192.0.2.1:9000"}, "metrics-addr"),
    ],
)
def test_validation_refuses_what_cannot_start_on_this_host(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], content: dict[str, Any], key: str
) -> None:
    assert main(["--validate", *flags(tmp_path, content)]) == 2
    assert key in capsys.readouterr().err


def test_doctor_names_a_setting_that_waits_for_a_restart(tmp_path: Path) -> None:
    with running(*flags(tmp_path, {})) as api:
        flags(tmp_path, {"ip-masq": False})
        os.kill(api.pid, signal.SIGHUP)
        until(lambda: "need a restart" in api.path.with_name("log").read_text(), timeout_s=20, what="the reload")
        assert doctor(api)[1]["settings"] == ["warning: the changed setting ip-masq waits for a restart of shoald"]


def test_the_runtime_runc_is_runc(tmp_path: Path) -> None:
    runc = tmp_path / "runc"
    runc.write_text(
        f'#!/bin/sh\necho "$@" >>{tmp_path}/calls\nexec {shutil.which("runc") or TOOLS / "bin/runc"} "$@"\n'
    )
    runc.chmod(0o755)
    with running(before=f"export PATH={tmp_path}:$PATH\n") as api:
        assert api.at(NEWEST).output("echo", "hello") == "hello\n"
        assert not (tmp_path / "calls").exists()
        assert api.at(NEWEST).output("echo", "hello", host={"Runtime": "runc"}) == "hello\n"
        assert " create " in (tmp_path / "calls").read_text()
