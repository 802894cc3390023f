"""Shared by the tests of network controller."""

import asyncio

import dns.message
import dns.query
import dns.rcode
import dns.rrset

from tests.support.waiting import DEADLINE_S
from worker.engine.interfaces import Sandbox
from worker.engine.syscalls import netns


async def resolve(sandbox: Sandbox, name: str, kind: str = "A", *, tcp: bool = False) -> dns.message.Message:
    """Ask 127.0.0.11:53 from inside the sandbox."""
    assert sandbox.netns is not None
    question = dns.message.make_query(name, kind)
    send = dns.query.tcp if tcp else dns.query.udp
    return await asyncio.to_thread(netns.call, sandbox.netns, lambda: send(question, "127.0.0.11", timeout=DEADLINE_S))


async def addresses(sandbox: Sandbox, name: str, *, tcp: bool = False) -> set[str]:
    response = await resolve(sandbox, name, tcp=tcp)
    return {item.to_text() for rrset in response.answer for item in rrset}


class Upstream(asyncio.DatagramProtocol):
    """A name server of the test: knows one name."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = transport

    def datagram_received(self, data: bytes, addr: object) -> None:
        question = dns.message.from_wire(data)
        response = dns.message.make_response(question)
        if question.question[0].name.to_text() == "example.test.":
            response.answer.append(dns.rrset.from_text("example.test.", 5, "IN", "A", "192.0.2.7"))
        else:
            response.set_rcode(dns.rcode.NXDOMAIN)
        self.transport.sendto(response.to_wire(), addr)  # type: ignore[attr-defined]
