"""A held connection passes no data, and loses none unless its client is revoked."""

import asyncio
import ssl
import time

import pytest

from api.server import tls
from base import pem
from ca.certificates import create_client_root, issue_for_server


@pytest.mark.parametrize(("refusal", "received"), [("", b"held back"), ("revoked", b"")])
async def test_output_waits_for_the_end_of_a_hold(refusal, received):
    root, context, accepted = create_client_root(time.time_ns()), tls.new_context(), asyncio.Future()
    own = issue_for_server(root, ["127.0.0.1"], time.time_ns())
    pem.show_content(context, own.certificate_pem + own.key_pem)

    class Inner(asyncio.Protocol):
        def connection_made(self, transport):
            accepted.set_result(transport)

    server = tls.ServerTls(tls.Settings(context))
    async with await asyncio.get_running_loop().create_server(server.wrap_protocol(Inner), "127.0.0.1") as listener:
        trusting = ssl.create_default_context(cadata=root.certificate_pem.decode())
        reader, writer = await asyncio.open_connection(*listener.sockets[0].getsockname(), ssl=trusting)
        transport = await accepted
        server.hold(True)
        transport.write(b"held back")
        transport.close()
        server.update(tls.Settings(context, lambda chain: refusal))
        server.hold(False)
        assert await reader.read() == received
        writer.close()
