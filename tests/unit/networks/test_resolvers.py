"""Which servers a container asks, on hosts of different kinds."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from worker.engine.networks.config import NetworkConfig
from worker.engine.networks.dns.files import (
    follow_resolver,
    has_host_only_servers,
    resolver_text,
    upstreams_of,
    write_files,
)
from worker.engine.networks.dns.table import NameTable
from worker.engine.networks.model import EndpointRecord, SandboxRecord

BOX = SandboxRecord(id="1", container_id="c", container_name="web", mode="bridge", directory="/nowhere")
STUB = "nameserver 127.0.0.53\noptions edns0 trust-ad\nsearch stub.test\n"
REAL = "nameserver 192.0.2.5\nnameserver 192.0.2.6\nsearch real.test\n"


@pytest.fixture
def resolved(tmp_path: Path) -> NetworkConfig:
    """A host on which systemd-resolved answers."""
    config = NetworkConfig(resolv_conf=tmp_path / "resolv.conf", resolved_conf=tmp_path / "real.conf")
    config.resolv_conf.write_text(STUB)
    config.resolved_conf.write_text(REAL)
    return config


def resolver_lines(mode: str, config: NetworkConfig, **more: object) -> list[str]:
    return sorted(resolver_text(replace(BOX, mode=mode, **more), config).splitlines())


@pytest.mark.parametrize("mode", ["bridge", "none"])
def test_beside_systemd_resolved_containers_ask_its_real_servers(resolved: NetworkConfig, mode: str) -> None:
    assert resolver_lines(mode, resolved) == ["nameserver 192.0.2.5", "nameserver 192.0.2.6", "search real.test"]


def test_a_container_that_reaches_the_hosts_loopback_uses_that_resolver(resolved: NetworkConfig) -> None:
    """Containers on the host's network, and the embedded server on behalf of all others."""
    assert resolver_text(replace(BOX, mode="host"), resolved) == STUB
    assert upstreams_of(replace(BOX, embedded_dns=True), resolved) == ("127.0.0.53",)
    assert resolver_lines("bridge", resolved, embedded_dns=True) == [
        "nameserver 127.0.0.11",
        "options edns0 trust-ad ndots:0",
        "search stub.test",
    ]


def test_other_local_resolvers_do_not_imply_systemd_resolved(resolved: NetworkConfig) -> None:
    resolved.resolv_conf.write_text("nameserver 127.0.0.1\n")
    assert resolver_lines("bridge", resolved) == ["nameserver 8.8.4.4", "nameserver 8.8.8.8"]
    resolved.resolv_conf.write_text("nameserver 127.0.0.53\nnameserver 192.0.2.9\n")
    assert resolver_lines("bridge", resolved) == ["nameserver 192.0.2.9"]
    resolved.resolv_conf.write_text(STUB)
    resolved.resolved_conf.unlink()
    assert "nameserver 8.8.8.8" in resolver_lines("bridge", resolved)


def test_the_daemons_own_settings_count_on_the_hosts_network_too(tmp_path: Path) -> None:
    config = NetworkConfig(
        dns=("192.0.2.1",), dns_search=("own.test",), dns_options=("rotate",), resolv_conf=tmp_path / "resolv.conf"
    )
    config.resolv_conf.write_text(STUB)
    own = ["nameserver 192.0.2.1", "options rotate", "search own.test"]
    for mode in ("host", "bridge", "none"):
        assert resolver_lines(mode, config) == own
    mine = resolver_lines("host", config, dns=("192.0.2.2",), dns_search=(".",), dns_options=("ndots:3",))
    assert mine == ["nameserver 192.0.2.2", "options ndots:3"]


def test_stored_values_cannot_inject_lines(resolved: NetworkConfig) -> None:
    """An earlier release took line ends."""
    assert "nameserver 10.1.1.1" not in resolver_lines("bridge", resolved, dns_search=("a\nnameserver 10.1.1.1",))


WAY_OUT = EndpointRecord(id="e", network_id="n", network_name="bridge", address="172.17.0.2", gateway="172.17.0.1")
OUTWARD = replace(BOX, owned=True, endpoints=(WAY_OUT,))
BOTH_FAMILIES = replace(OUTWARD, endpoints=(replace(WAY_OUT, address6="fd00::2", gateway6="fd00::1"),))


@pytest.mark.parametrize(
    ("servers", "box", "written"),
    [
        (["192.0.2.5", "2001:db8::5"], OUTWARD, ["192.0.2.5"]),
        (["192.0.2.5", "2001:db8::5"], BOTH_FAMILIES, ["192.0.2.5", "2001:db8::5"]),
        (["fe80::1%eth0", "fe80::2", "2001:db8::5"], BOTH_FAMILIES, ["2001:db8::5"]),
        (["fe80::1%eth0"], BOTH_FAMILIES, None),
        (["2001:db8::5"], OUTWARD, None),
        (["127.0.0.1", "::1"], OUTWARD, None),
    ],
)
@pytest.mark.parametrize("behind_resolved", [True, False])
def test_queries_are_forwarded_to_servers_that_a_container_cannot_reach(
    resolved: NetworkConfig, servers: list[str], box: SandboxRecord, written: list[str] | None, behind_resolved: bool
) -> None:
    """`written` is what its resolv.conf says; None: only the host reaches any of them."""
    named = "".join(f"nameserver {server}\n" for server in servers)
    (resolved.resolved_conf if behind_resolved else resolved.resolv_conf).write_text(named)
    assert has_host_only_servers(box, resolved) == (written is None)
    if written is not None:
        assert resolver_text(box, resolved) == "".join(f"nameserver {server}\n" for server in written)


def test_explicit_dns_servers_are_proxied_only_if_they_are_on_a_link_of_the_host(resolved: NetworkConfig) -> None:
    resolved.resolv_conf.write_text("nameserver 127.0.0.1\n")
    assert not has_host_only_servers(replace(OUTWARD, dns=("127.0.0.1",)), resolved)
    assert has_host_only_servers(replace(OUTWARD, dns=("fe80::1%eth0",)), resolved)
    assert not has_host_only_servers(BOX, resolved)  # no way out, so nobody to ask
    resolved.resolv_conf.write_text("")
    assert not has_host_only_servers(OUTWARD, resolved)


def test_files_follow_the_host_unless_their_user_has_changed_them(resolved: NetworkConfig, tmp_path: Path) -> None:
    box = replace(OUTWARD, directory=str(tmp_path / "box"))
    write_files(box, resolved, NameTable())
    file = tmp_path / "box" / "resolv.conf"
    assert not follow_resolver(box, resolved)
    inode = file.stat().st_ino
    resolved.resolved_conf.write_text("nameserver 192.0.2.77\nsearch office.test\n")
    assert follow_resolver(box, resolved)
    assert file.read_text() == "search office.test\nnameserver 192.0.2.77\n"
    assert file.stat().st_ino == inode  # it is mounted into the container
    file.write_text("nameserver 192.0.2.99\n")
    resolved.resolved_conf.write_text(REAL)
    assert not follow_resolver(box, resolved)
    assert file.read_text() == "nameserver 192.0.2.99\n"
    write_files(box, resolved, NameTable())  # the next start
    assert "192.0.2.5" in file.read_text()
    (tmp_path / "box" / "resolv.conf.hash").unlink()  # started by an earlier release
    resolved.resolved_conf.write_text("nameserver 192.0.2.77\n")
    assert not follow_resolver(box, resolved)
