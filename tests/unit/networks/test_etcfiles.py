"""hosts, hostname and resolv.conf as text."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from api.errors import InvalidArgument
from worker.engine.networks.config import NetworkConfig
from worker.engine.networks.dns.etcfiles import (
    Resolver,
    check_dns,
    container_resolver,
    hosts_text,
    own_names,
    parse_extra_host,
    parse_resolv_conf,
    usable_upstreams,
)
from worker.engine.networks.dns.files import write_hosts
from worker.engine.networks.dns.table import NameTable
from worker.engine.networks.model import EndpointRecord, SandboxRecord

HOST = parse_resolv_conf(
    "# made by hand\nnameserver 127.0.0.53\nnameserver 192.0.2.53 ; the real one\nnameserver 2001:db8::1\n"
    "domain old.test\nsearch a.test b.test\noptions ndots:2 edns0\n"
)


def test_content_of_the_hosts_file() -> None:
    text = hosts_text([("172.17.0.2", own_names("web", "test"))])
    assert text.splitlines()[0] == "127.0.0.1\tlocalhost"
    assert text.splitlines()[-1] == "172.17.0.2\tweb.test web"
    assert (own_names("a.b", "c"), own_names("a.b", ""), own_names("a", "")) == ("a.b.c a", "a.b a", "a")


def test_hosts_without_ipv6_have_no_such_address() -> None:
    assert hosts_text([("::1", "h"), ("192.0.2.1", "g")], without_ipv6=True) == "127.0.0.1\tlocalhost\n192.0.2.1\tg\n"


def test_the_own_name_leads_to_where_others_find_the_container(tmp_path: Path) -> None:
    mesh = EndpointRecord(id="1", network_id="i", network_name="ingress", address="10.255.0.9", ingress=True)
    own = EndpointRecord(id="2", network_id="o", network_name="own", address="10.0.1.3")
    out = EndpointRecord(id="3", network_id="g", network_name="docker_gwbridge", address="172.18.0.3")
    box = SandboxRecord(
        id="1", container_id="c", container_name="web", mode="bridge", hostname="web", directory=str(tmp_path)
    )
    for endpoints, address in (((mesh, own, out), "10.0.1.3"), ((mesh, out), "10.255.0.9"), ((out,), "172.18.0.3")):
        write_hosts(replace(box, endpoints=endpoints), NetworkConfig(), NameTable())
        named = [line.split()[0] for line in (tmp_path / "hosts").read_text().splitlines() if line.endswith("web")]
        assert named == [address]


def test_extra_hosts_are_parsed_and_validated() -> None:
    assert parse_extra_host("db:192.0.2.1") == [("192.0.2.1", "db")]
    assert parse_extra_host("db=::1") == [("::1", "db")]
    both = ["172.17.0.1", "fd00::1"]
    assert parse_extra_host("host:host-gateway", both) == [(address, "host") for address in both]
    with pytest.raises(InvalidArgument, match='bad format for add-host: "db"'):
        parse_extra_host("db")
    with pytest.raises(InvalidArgument, match='invalid IP address in add-host: "nowhere"'):
        parse_extra_host("db:nowhere")


def test_resolv_conf_is_read_as_the_c_library_does() -> None:
    assert Resolver(("127.0.0.53", "192.0.2.53", "2001:db8::1"), ("a.test", "b.test"), ("ndots:2", "edns0")) == HOST


def test_servers_a_container_cannot_reach_are_left_out() -> None:
    assert usable_upstreams(HOST, []) == ("192.0.2.53",)
    assert usable_upstreams(Resolver(("127.0.0.53",)), []) == ("8.8.8.8", "8.8.4.4")
    assert usable_upstreams(HOST, ["127.0.0.1"]) == ("127.0.0.1",)


def test_resolv_conf_combines_host_and_container_dns_settings() -> None:
    plain = container_resolver(HOST, dns=[], search=[], options=[], embedded=False)
    assert plain.text() == "search a.test b.test\nnameserver 192.0.2.53\noptions ndots:2 edns0\n"
    own = container_resolver(HOST, dns=["192.0.2.9"], search=["."], options=["rotate"], embedded=False)
    assert own.text() == "nameserver 192.0.2.9\noptions rotate\n"
    mixed = container_resolver(HOST, dns=[], search=[".", "c.test"], options=["rotate"], embedded=False)
    assert mixed.text() == "search c.test\nnameserver 192.0.2.53\noptions rotate\n"
    embedded = container_resolver(Resolver(), dns=["192.0.2.9"], search=[], options=[], embedded=True)
    assert embedded.text() == "nameserver 127.0.0.11\noptions ndots:0\n"


def test_dns_servers_must_be_addresses() -> None:
    check_dns(["192.0.2.1", "::1"])
    with pytest.raises(InvalidArgument, match="resolver is not a valid IP address"):
        check_dns(["resolver"])
