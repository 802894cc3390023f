"""What `--validate` accepts starts, and what cannot start is refused by it."""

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
from tests.integration.shoald import NEWEST, Api, running
from tests.support.doctor import doctor
from tests.support.waiting import until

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
        ({"swarm-peer-port": 2377}, "swarm-peer-port"),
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
        ({"pidfile": "/proc/shoal.pid"}, "pidfile"),
        ({"data-root": __file__}, "data-root"),
        ({"exec-root": f"{__file__}/run"}, "exec-root"),
        ({"exec-root": "/run/" + "x" * 80}, "exec-root"),
        ({"cgroup-parent": "a\nb"}, "cgroup-parent"),
        ({"default-gateway": "198.51.100.1"}, "default-gateway"),
        ({"log-driver": "jsonfile", "data-root": "/absent"}, "log-driver"),
        ({"bridge": "lo"}, "bridge"),
        ({"runtimes": {"own": {"path": "/absent"}}, "default-runtime": "own"}, "default-runtime"),
        ({"log-opts": {"max-size": "ten"}}, "log-opts"),
        ({"log-opts": {"max-fiel": "3"}}, "log-opts"),
        ({"tls": True, "tlscert": "/dev/null", "tlskey": "/dev/null"}, "/dev/null"),
        ({"ui": "127.0.0.1:9000", "metrics-addr": "127.0.0.1:9000"}, "ui"),
        ({"metrics-addr": "192.0.2.1:9000"}, "metrics-addr"),
    ],
)
def test_validation_refuses_settings_that_prevent_a_start_on_this_host(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], content: dict[str, Any], key: str
) -> None:
    assert main(["--validate", *flags(tmp_path, content)]) == 2
    assert key in capsys.readouterr().err


FAIL_LATER = {
    "default-network-opts": {"bridge": {"com.docker.network.driver.mtu": "abc"}},
    "ip": "192.0.2.1",
    "swarm-root-ca": "/absent.pem",
}


@pytest.mark.parametrize(
    ("key", "value"),
    [*FAIL_LATER.items(), ("default-gateway", "172.17.0.9"), ("builder", {"gc": {"defaultKeepStorge": "1GB"}})],
)
def test_validation_warns_of_settings_that_fail_only_after_the_start(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], key: str, value: Any
) -> None:
    assert main(["--validate", *flags(tmp_path, {key: value})]) == 0
    warning, result = capsys.readouterr().out.splitlines()
    assert f": {key}: " in warning
    assert result == "configuration OK"


def test_an_unknown_log_driver_may_be_an_installed_plugin(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "plugins/installed/0123").mkdir(parents=True)
    assert main(["--validate", *flags(tmp_path, {"log-driver": "loki", "data-root": str(tmp_path)})]) == 0
    assert capsys.readouterr().out.startswith("WARNING: log-driver: loki is not built in")


def test_validation_does_not_warn_of_supported_settings(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    mtu = {"com.docker.network.driver.mtu": "1400"}
    options = {"bridge": mtu, "macvlan": {"parent": "eth9.10"}}
    content = {"log-driver": "local", "default-network-opts": options, "ip": "127.0.0.1"}
    assert main(["--validate", *flags(tmp_path, content)]) == 0
    assert capsys.readouterr().out == "configuration OK\n"


def test_a_pidfile_that_cannot_be_written_is_a_plain_error() -> None:
    with pytest.raises(AssertionError, match="the daemon failed: pidfile: "), running("--pidfile=/proc/shoal.pid"):
        pass


def test_the_daemon_names_settings_that_fail_or_are_not_in_force(tmp_path: Path) -> None:
    def warnings() -> list[str]:
        return [warning.removeprefix("WARNING: ") for warning in api.at(NEWEST).ok("GET", "/info")["Warnings"]]

    def reload(content: dict[str, Any], expected: str) -> None:
        flags(tmp_path, FAIL_LATER | content)
        os.kill(api.pid, signal.SIGHUP)
        until(lambda: any(expected in warning for warning in warnings()), what=expected)

    with running(*flags(tmp_path, FAIL_LATER)) as api:
        assert FAIL_LATER.keys() <= {warning.partition(":")[0] for warning in warnings()}
        flags(tmp_path, FAIL_LATER | {"ip-masq": False, "labels": ["rack=1"]})
        assert doctor(api)[1]["settings"][:2] == [
            "warning: the changed setting labels waits for a reload (SIGHUP) of shoald",
            "warning: the changed setting ip-masq waits for a restart of shoald",
        ]
        reload({"labels": ["no-value"]}, "the last reload failed")
        reload({"ip-masq": False}, "ip-masq waits for a restart")
        assert not [warning for warning in warnings() if "reload" in warning]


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
