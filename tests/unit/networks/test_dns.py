"""The embedded DNS' answers: bytes in, bytes out."""

import random
import struct

import dns.flags
import dns.message
import dns.rcode
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.dns import ADDRESSES, answer, lookup, reverse
from worker.engine.networks.dns.responses import Forward, Reply, is_response_to
from worker.engine.networks.dns.table import NameTable, split_link
from worker.engine.networks.model import EndpointRecord, SandboxRecord


def ask(name: str, kind: str = "A", *, udp: bool = True, seed: int = 1) -> Reply | Forward:
    wire = dns.message.make_query(name, kind, use_edns=False).to_wire()
    return answer(wire, lookup, reverse, random.Random(seed), udp=udp)


def reply(name: str, kind: str = "A", *, udp: bool = True, seed: int = 1) -> dns.message.Message:
    got = ask(name, kind, udp=udp, seed=seed)
    assert isinstance(got, Reply)
    return dns.message.from_wire(got.wire)


def texts(message: dns.message.Message) -> list[str]:
    return [item.to_text() for rrset in message.answer for item in rrset]


def test_a_name_has_all_its_addresses_in_changing_order() -> None:
    assert sorted(texts(reply("WEB"))) == ADDRESSES["web"]
    assert len({tuple(texts(reply("web", seed=seed))) for seed in range(20)}) == 2
    assert reply("web").answer[0].ttl <= 5
    assert not reply("web").flags & dns.flags.AA  # as with dockerd: nslookup prints a line more or less


def test_a_known_name_never_goes_upstream() -> None:
    for kind in ("AAAA", "MX", "TXT"):
        got = reply("web", kind)
        assert got.rcode() == dns.rcode.NOERROR
        assert got.answer == []


def test_unknown_names_are_forwarded_with_servfail_as_fallback() -> None:
    got = ask("example.test")
    assert isinstance(got, Forward)
    assert dns.message.from_wire(got.failure).rcode() == dns.rcode.SERVFAIL
    assert isinstance(ask("9.9.9.9.in-addr.arpa", "PTR"), Forward)


def test_a_ptr_query_returns_container_and_network_name() -> None:
    assert texts(reply("2.0.0.10.in-addr.arpa", "PTR")) == ["web.blue."]


@pytest.mark.parametrize(
    ("name", "told"),
    [
        (f"web.{'n' * 80}", ["web."]),
        (f"web.{'n' * 63}", [f"web.{'n' * 63}."]),
        (f"{'w' * 64}.blue", []),
        (".".join(["web", *["x" * 60] * 5]), [".".join(["web", *["x" * 60] * 4, ""])]),
        ("web.größe", ["web.gr\\195\\182\\195\\159e."]),
        ("web..blue", ["web."]),
        ('a b$"(.blue', ['a\\032b\\$\\"\\(.blue.']),
        ("", []),
    ],
)
def test_a_name_that_is_too_long_for_dns_is_truncated(name: str, told: list[str]) -> None:
    question = dns.message.make_query("2.0.0.10.in-addr.arpa", "PTR").to_wire()
    found = answer(question, lookup, lambda _: name, random.Random(1), udp=True)
    assert isinstance(found, Reply)
    assert texts(dns.message.from_wire(found.wire)) == told


def test_names_are_asked_for_as_they_are_written() -> None:
    """Not as DNS tools print them: letters beyond ASCII and signs are bytes like all others."""
    asked: list[str] = []
    question = dns.message.make_query(dns.name.Name(["größe".encode(), b"a b$", b""]), "A").to_wire()
    answer(question, asked.append, reverse, random.Random(1), udp=True)
    assert asked == ["größe.a b$"]


def test_a_long_answer_is_cut_on_udp_and_whole_on_tcp() -> None:
    cut = reply("many")
    assert cut.flags & dns.flags.TC
    assert len(set(texts(cut))) == 30, "as many as fit into 512 bytes"
    whole = reply("many", udp=False)
    assert not whole.flags & dns.flags.TC
    assert len(texts(whole)) == 199


def test_messages_that_are_not_dns_queries() -> None:
    assert answer(b"short", lookup, reverse, random.Random(1), udp=True) == Reply(b"")
    garbled = b"\x12\x34\x01\x00\x00\x01" + bytes(6) + b"\xff"
    got = answer(garbled, lookup, reverse, random.Random(1), udp=True)
    assert isinstance(got, Reply)
    assert dns.message.from_wire(got.wire).rcode() == dns.rcode.FORMERR
    response = dns.message.make_response(dns.message.make_query("web", "A")).to_wire()
    assert answer(response, lookup, reverse, random.Random(1), udp=True) == Reply(b"")


@given(st.binary(max_size=600))
def test_arbitrary_bytes_do_not_crash_the_dns_server(data: bytes) -> None:
    answer(data, lookup, reverse, random.Random(1), udp=True)
    is_response_to(data, data)


def test_only_the_right_upstream_answer_fits() -> None:
    question = dns.message.make_query("a.test", "A")
    other = dns.message.make_query("b.test", "A", id=question.id)
    right = dns.message.make_response(question).to_wire()
    assert is_response_to(question.to_wire(), right)
    assert not is_response_to(question.to_wire(), bytes([right[0] ^ 1]) + right[1:])
    assert not is_response_to(question.to_wire(), question.to_wire())
    assert not is_response_to(question.to_wire(), dns.message.make_response(other).to_wire())


def endpoint(identity: str, network: str, address: str, *names: str, links: tuple[str, ...] = ()) -> EndpointRecord:
    return EndpointRecord(
        id=identity, network_id=network, network_name=network, address=address, names=names, links=links
    )


def sandbox(*endpoints: EndpointRecord) -> SandboxRecord:
    return SandboxRecord(
        id="s", container_id="c", container_name="c", mode="bridge", directory="/proc/none", endpoints=endpoints
    )


def test_names_are_seen_on_shared_networks_only() -> None:
    table = NameTable()
    web, db = endpoint("1", "blue", "10.0.0.2", "web", "www"), endpoint("2", "green", "10.1.0.2", "db", "www")
    table.add(web)
    table.add(db)
    inside = sandbox(endpoint("9", "blue", "10.0.0.9", "me", links=("web:backend",)))
    assert table.lookup(inside, "WWW") == ["10.0.0.2"]
    assert table.lookup(inside, "web.blue.") == ["10.0.0.2"]
    assert table.lookup(inside, "backend") == ["10.0.0.2"]
    assert table.lookup(inside, "db") is None
    assert table.reverse_lookup(inside, "10.0.0.2") == "web.blue"
    assert table.reverse_lookup(inside, "10.1.0.2") is None
    table.remove(web)
    table.remove(web)
    assert table.lookup(inside, "www") is None
    assert table.lookup(sandbox(endpoint("8", "green", "10.1.0.8")), "www") == ["10.1.0.2"]


@pytest.mark.parametrize(
    ("text", "pair"), [("db:data", ("db", "data")), ("/db:/me/data", ("db", "data")), ("db", ("db", "db"))]
)
def test_a_link_is_split_into_name_and_alias(text: str, pair: tuple[str, str]) -> None:
    assert split_link(text) == pair


@pytest.mark.parametrize(("questions", "repeated"), [(2, 2), (98, 0)])
def test_a_refusal_omits_questions_that_exceed_the_size_of_the_client(questions: int, repeated: int) -> None:
    root_question = b"\0\0\1\0\1"
    edns_with_512_bytes = b"\0\0\x29\2\0" + bytes(6)
    wire = struct.pack("!6H", 7, 0, questions, 0, 0, 1) + root_question * questions + edns_with_512_bytes
    result = answer(wire, lookup, reverse, random.Random(1), udp=True)
    response = dns.message.from_wire(result.wire)
    assert response.id == 7
    assert response.rcode() == dns.rcode.NOTIMP
    assert len(response.question) == repeated
