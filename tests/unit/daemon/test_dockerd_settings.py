"""A host's daemon.json of dockerd: each key is served, has no effect, or is refused with the reason."""

import codecs
import json
from pathlib import Path
from typing import Any

import pytest

from api.errors import InvalidArgument
from api.types.container import HostConfig, Ulimit
from daemon.config import settings as daemon_config
from worker.engine.containers.config.defaults import Defaults

AS_FOUND = {
    "builder": {"gc": {"defaultKeepStorage": "20GB", "enabled": True}, "entitlements": {"network-host": True}},
    "exec-opts": ["isolation=process"],
    "experimental": False,
    "features": {"buildkit": True},
    "iptables": True,
    "live-restore": True,
    "storage-driver": "overlay2",
    "userland-proxy-path": "/usr/bin/docker-proxy",
}


def load(tmp_path: Path, settings: dict[str, Any] | bytes, *flags: str) -> daemon_config.Config:
    file = tmp_path / "daemon.json"
    file.write_bytes(settings if isinstance(settings, bytes) else json.dumps(settings).encode())
    return daemon_config.load([*flags, "--config-file", str(file)])


def test_settings_without_effect_are_reported(tmp_path: Path) -> None:
    found = load(tmp_path, AS_FOUND)
    assert sorted(told.partition(":")[0] for told in found.without_effect) == sorted(AS_FOUND)


@pytest.mark.parametrize(
    ("settings", "words"),
    [
        ({"iptables": False}, "need firewall rules"),
        ({"storage-driver": "zfs"}, "overlayfs"),
        ({"selinux-enabled": True}, "SELinux"),
        ({"builder": {"Entitlements": {"network-host": False}}}, "network-host: False is unsupported"),
        ({"default-gateway": "fd00::1"}, "default-gateway: "),
        ({"default-runtime": "nvidia"}, "'nvidia' is not among the runtimes"),
        ({"default-runtime": "kata", "runtimes": {"kata": {"runtimeType": "x"}}}, "needs a path"),
        (
            {"default-runtime": "x", "runtimes": {"x": {"runtimeType": "io.containerd.runc.v2", "options": {}}}},
            "a path",
        ),
        ({"default-network-opts": {"overlay": {"a": "b"}}}, "overlay: only bridge and macvlan networks"),
        (
            {"default-network-opts": {"bridge": {"com.docker.network.driver.mtu": 1400}}},
            "must be an object with string values",
        ),
        ({"default-network-opts": {"bridge": "mtu"}}, "must be an object with string values"),
        ({"default-ulimits": {"nofile": {"Name": "nofile", "Soft": 5, "Hard": 3}}}, "soft limit"),
        ({"default-ulimits": {"files": {"Soft": 5, "Hard": 6}}}, "invalid ulimit type: files"),
        ({"default-ulimits": {"nofile": {"Soft": "1024", "Hard": 2048}}}, "Soft is '1024', and must be a whole number"),
        ({"default-ulimits": {"nofile": {"Soft": 1024}}}, "nofile: Hard is missing"),
        ({"default-ulimits": {"nofile": {"Name": "core", "Soft": 1, "Hard": 1}}}, "Name is 'core'"),
        ({"default-shm-size": "much"}, "invalid size"),
        ({"default-ipc-mode": "host"}, "neither private nor shareable"),
        ({"seccomp-profile": "/nowhere.json"}, "/nowhere.json"),
        ({"bip6": "10.0.0.1/8"}, "bip6: "),
        ({"allow-direct-routing": True}, "only published ports"),
        ({"max-concurrent-uploads": 0}, "max-concurrent-uploads: must be at least 1"),
        ({"ip": "here"}, "ip: "),
        ({"proxies": {"ftp-proxy": "x"}}, "proxies"),
        ({"graph": "/a", "data-root": "/b"}, "data-root is given twice"),
        ({"mtu": True}, "mtu must be a whole number"),
        ({"host-gateway-ips": ["10.0.0.1", "10.0.0.2"]}, "one IPv4 and one IPv6 address at most"),
        ({"log-format": "xml"}, "neither text nor json"),
    ],
)
def test_unsupported_settings_are_refused(tmp_path: Path, settings: dict[str, Any], words: str) -> None:
    with pytest.raises(InvalidArgument) as caught:
        load(tmp_path, settings)
    assert words in caught.value.message


def test_default_network_options_are_parsed(tmp_path: Path) -> None:
    wanted = {"bridge": {"com.docker.network.driver.mtu": "1400", "a": "b=c"}, "macvlan": {"x": ""}}
    assert load(tmp_path, {"default-network-opts": wanted}).default_network_opts == wanted
    flags = ("bridge=com.docker.network.driver.mtu=1400", "bridge=a=b=c", "macvlan=x=")
    given = [word for flag in flags for word in ("--default-network-opt", flag)]
    assert load(tmp_path, {}, *given).default_network_opts == wanted
    with pytest.raises(InvalidArgument, match="must be driver=option=value"):
        load(tmp_path, {}, "--default-network-opt", "bridge")


def test_a_runtime_is_named_as_for_containerd(tmp_path: Path) -> None:
    shim = {"runtimeType": "io.containerd.runc.v2", "options": {"BinaryName": "/usr/bin/youki"}}
    assert load(tmp_path, {"runtimes": {"youki": shim}}).runtimes == {"youki": ("/usr/bin/youki",)}


def test_a_settings_file_that_dockerd_accepts_is_accepted(tmp_path: Path) -> None:
    file = {"log-level": "", "log-format": "json", "host-gateway-ips": ["10.0.0.1", "fd00::1"], "ipv6": True}
    found = load(tmp_path, file | {"runtimes": {"runc": {"path": "runc"}}, "default-runtime": "runc"})
    assert (found.log_level, found.log_format, found.runtimes) == ("info", "json", {})
    assert found.host_gateway_ip == ("10.0.0.1", "fd00::1")
    assert load(tmp_path, {"host-gateway-ip": "10.0.0.1"}).host_gateway_ip == ("10.0.0.1",)
    assert load(tmp_path, {"log-level": "trace", "hosts": ["127.0.0.1:2375"]}).hosts == ("tcp://127.0.0.1:2375",)


def test_flags_are_written_as_for_dockerd(tmp_path: Path) -> None:
    found = load(tmp_path, {}, "--icc=false", "--ip-masq=true", "-s", "overlay2", "--default-ulimit", "nofile=10:20")
    assert (found.icc, found.ip_masq) == (False, True)
    assert found.containers.ulimits == (Ulimit(name="nofile", soft=10, hard=20),)
    with pytest.raises(SystemExit):
        load(tmp_path, {}, "--icc=perhaps")


def test_a_default_runtime_is_one_of_the_runtimes(tmp_path: Path) -> None:
    settings = {"default-runtime": "own", "runtimes": {"own": {"path": "/opt/own"}, "other": {"path": "/opt/other"}}}
    found = load(tmp_path, settings)
    assert found.runtime == "/opt/own"
    assert [found.containers.runtime_of(name) for name in ("own", "other")] == ["", "other"]
    assert found.containers.runtime_of("io.containerd.runc.v2") == "io.containerd.runc.v2"
    with pytest.raises(InvalidArgument, match="unknown or invalid runtime name: odd"):
        found.containers.runtime_of("odd")


@pytest.mark.parametrize(
    "content",
    [
        codecs.BOM_UTF8 + b'{"mtu": 1400}',
        '\ufeff{"mtu": 1400}'.encode("utf-16-le"),
        '\ufeff{"mtu": 1400}'.encode("utf-16-be"),
        b'{"mtu": 1400.0, "bip": null}\r\n',
        b'{"mtu": "1400"}',
    ],
)
def test_the_file_is_read_as_it_was_saved(tmp_path: Path, content: bytes) -> None:
    assert load(tmp_path, content).mtu == 1400


@pytest.mark.parametrize(
    ("content", "words"),
    [
        (b'{\n  "group": "K\xf6ln"\n}', "line 2: byte 0xf6 is not valid UTF-8"),
        (b'{\n  "mtu": 1400,\n}', "line 2, column 14"),
        (b'{\n  // ours\n  "mtu": 1400\n}', "line 2"),
        (b"[]", "one JSON object"),
        (b"[" * 100_000, "nested too deep"),
        (b'{"mtu": 1400.5}', "mtu must be a whole number"),
    ],
)
def test_a_syntax_error_names_its_line(tmp_path: Path, content: bytes, words: str) -> None:
    with pytest.raises(InvalidArgument) as caught:
        load(tmp_path, content)
    assert words in caught.value.message


def test_daemon_defaults_fill_unset_host_config_fields() -> None:
    limits = (Ulimit(name="nofile", soft=10, hard=20), Ulimit(name="nproc", soft=5, hard=5))
    chosen = Defaults(ulimits=limits, shm_size=1 << 20, ipc_mode="private", init=True, no_new_privileges=True)
    host = chosen.fill_in(HostConfig(ulimits=[Ulimit(name="nofile", soft=1, hard=1)]))
    assert [(limit.name, limit.soft) for limit in host.ulimits or []] == [("nofile", 1), ("nproc", 5)]
    assert (host.shm_size, host.ipc_mode, host.init) == (1 << 20, "private", None)
    assert host.security_opt == ["no-new-privileges"]
    own = HostConfig(shm_size=5, ipc_mode="host", init=False, security_opt=["no-new-privileges:false"])
    kept = chosen.fill_in(own)
    assert (kept.shm_size, kept.ipc_mode, kept.init) == (5, "host", False)
    assert kept.security_opt == ["no-new-privileges:false"]
    assert Defaults(seccomp="unconfined").fill_in(HostConfig(privileged=True)).security_opt is None


def test_fd_hosts_are_accepted_only_without_a_socket_number(tmp_path: Path) -> None:
    assert load(tmp_path, {}, "-H", "fd://").hosts == ("fd://",)
    with pytest.raises(InvalidArgument, match="all of systemd's sockets"):
        load(tmp_path, {"hosts": ["fd://3"]})
