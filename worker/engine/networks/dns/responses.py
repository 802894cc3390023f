"""Decides which DNS questions are answered here and which are forwarded. dnspython handles the wire format.

A container's name is answered with its addresses in random order. If a known name has no record of the asked type, the
response is empty and the question is not forwarded. Otherwise an AAAA question could leave the host and come back as
NXDOMAIN.
"""

import random
from collections.abc import Sequence
from ipaddress import ip_address

import dns.exception
import dns.flags
import dns.message
import dns.name
import dns.opcode
import dns.rcode
import dns.rdata
import dns.rdataclass
import dns.rdatatype
import dns.reversename
import dns.rrset
import msgspec

TTL_S = 5
"""Short, so that clients with a cache soon notice that a task has gone."""
UDP_BYTES_MIN = 512
MESSAGE_BYTES_MAX = 65535
_HEADER_BYTES = 12
_RECORD_BYTES = 12
"""Of a record with a compressed name, without its data."""


class Reply(msgspec.Struct, frozen=True):
    """Answer with these bytes; without bytes, send no response."""

    wire: bytes


class Forward(msgspec.Struct, frozen=True):
    """Forward the question unchanged. `failure` is the reply if no server answers."""

    failure: bytes


class Question(msgspec.Struct, frozen=True):
    """A question that this server has to look up. Without a name and an address, it is about neither."""

    message: dns.message.Message
    rrset: dns.rrset.RRset
    name: str = ""
    """A name that may be a container's."""
    address: str = ""
    """An address whose name is asked for."""


def load() -> None:
    """Import what the library would import with the first record of a type. Records of other types are not read."""
    for kind in (dns.rdatatype.A, dns.rdatatype.AAAA, dns.rdatatype.PTR, dns.rdatatype.OPT):
        dns.rdata.get_rdata_class(dns.rdataclass.IN, kind)  # type: ignore[no-untyped-call]


def read(wire: bytes) -> Question | Reply:
    """Read one message of a client, or refuse it."""
    try:
        message = dns.message.from_wire(wire)
    except dns.exception.DNSException:
        return Reply(_build_format_error(wire))
    if message.flags & dns.flags.QR:
        return Reply(b"")
    if message.opcode() != dns.opcode.QUERY or len(message.question) != 1:
        return Reply(_build_failure(message, dns.rcode.NOTIMP))
    (question_rrset,) = message.question
    if question_rrset.rdclass != dns.rdataclass.IN:
        return Question(message, question_rrset)
    if question_rrset.rdtype != dns.rdatatype.PTR:
        return Question(
            message, question_rrset, name=b".".join(question_rrset.name.labels[:-1]).decode(errors="replace")
        )
    try:
        return Question(
            message, question_rrset, address=str(ip_address(dns.reversename.to_address(question_rrset.name)))
        )
    except dns.exception.DNSException, ValueError:
        return Question(message, question_rrset)


def answer(
    question: Question, addresses: Sequence[str] | None, name: str | None, chance: random.Random, *, udp: bool
) -> Reply | Forward:
    """Answer with what was found.

    Args:
        addresses: IPv4 and IPv6 addresses of `question.name`; None for an unknown name.
        name: the container's name for `question.address`; None for an unknown address.
        udp: the reply must fit the client's datagram size; a longer reply is truncated, and marked so.
    """
    message = question.message
    if addresses is None and name is None:
        return Forward(_build_failure(message, dns.rcode.SERVFAIL))
    response = _build_response(message)
    response.answer.extend(_build_records(question.rrset, addresses or (), name, chance))
    size = max(UDP_BYTES_MIN, message.payload) if udp else MESSAGE_BYTES_MAX
    return Reply(_truncate_to_fit(response, size))


def _truncate_to_fit(response: dns.message.Message, size: int) -> bytes:
    """With as many addresses as fit: some clients never retry over TCP."""
    try:
        return response.to_wire(max_size=size)
    except dns.exception.TooBig:
        response.flags |= dns.flags.TC
    records = response.answer.pop()
    room = size - len(response.to_wire())
    fitting = list(records)[: room // (_RECORD_BYTES + len(records[0].to_digestable()))]
    if fitting:
        response.answer.append(dns.rrset.from_rdata_list(records.name, TTL_S, fitting))
    return response.to_wire(max_size=size, prefer_truncation=True)


def _build_records(
    question_rrset: dns.rrset.RRset, addresses: Sequence[str], name: str | None, chance: random.Random
) -> list[dns.rrset.RRset]:
    """Empty for a known name without a record of the asked type."""
    if name is not None:
        target = dns_name(name)
        return (
            [dns.rrset.from_text(question_rrset.name, TTL_S, "IN", "PTR", target.to_text())]
            if target is not None
            else []
        )
    word = {dns.rdatatype.A: "A", dns.rdatatype.AAAA: "AAAA"}.get(question_rrset.rdtype, "")
    fitting = [address for address in addresses if word == ("AAAA" if ":" in address else "A")]
    if not fitting:
        return []
    chance.shuffle(fitting)
    return [dns.rrset.from_text(question_rrset.name, TTL_S, "IN", word, *fitting)]


def dns_name(text: str) -> dns.name.Name | None:
    """A name of a container and its network as a DNS name. Such names may be longer than DNS allows: then the network,
    which comes last, is left out. None if the container's name is too long as well."""
    labels = text.encode(errors="replace").split(b".")
    while labels:
        try:
            return dns.name.Name([*labels, b""])
        except dns.exception.DNSException:
            labels.pop()
    return None


def _build_response(message: dns.message.Message) -> dns.message.Message:
    response = dns.message.make_response(message)
    response.flags |= dns.flags.RA
    return response


def _build_failure(message: dns.message.Message, code: dns.rcode.Rcode) -> bytes:
    response = _build_response(message)
    response.set_rcode(code)
    try:
        return response.to_wire()
    except dns.exception.TooBig:  # the questions alone exceed the size that the client has announced
        response.question = []
        return response.to_wire()


def _build_format_error(question: bytes) -> bytes:
    """A FORMERR reply with the client's id, if the message has an id. Empty for a response, which gets no response."""
    if len(question) < _HEADER_BYTES or question[2] & 0x80:
        return b""
    return question[:2] + bytes((0x80, dns.rcode.FORMERR)) + bytes(8)


def is_refusal(response: bytes) -> bool:
    """Whether a server has no response and the next server is to be asked. The C library does the same."""
    return response[3] & 0x0F in (dns.rcode.SERVFAIL, dns.rcode.REFUSED)


def is_response_to(question: bytes, response: bytes) -> bool:
    """Whether a datagram is a response with the id and the question of this request."""
    if len(response) < _HEADER_BYTES or response[:2] != question[:2] or not response[2] & 0x80:
        return False
    try:
        sent = dns.message.from_wire(question, question_only=True)
        got = dns.message.from_wire(response, question_only=True)
    except dns.exception.DNSException:
        return False
    return not got.question or sent.question == got.question
