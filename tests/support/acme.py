"""An ACME server for what Pebble cannot be made to do. It verifies no signature and sends no challenge."""

import asyncio
import base64
import contextlib
import json
import ssl
import time
from collections.abc import AsyncIterator, Iterable
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

from aiohttp import web
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization

from api.types.httpproxy import HttpSettingsChange
from base.clock import rfc3339nano
from manager.httpproxy.x509 import issue, load_key, new_ca

CA, CA_KEY = new_ca("test", time.time_ns())
KEY_ID = b"\xfb\xffkey"


def _decoded(text: str) -> bytes:
    return base64.urlsafe_b64decode(text + "==")


def _problem(kind: str, detail: str, **more: Any) -> dict[str, Any]:
    return {"type": f"urn:ietf:params:acme:error:{kind}", "detail": detail, **more}


class AcmeServer:
    def __init__(self) -> None:
        self.url = ""
        self.orders: list[dict[str, Any]] = []
        """The bodies of the accepted requests."""
        self.certificates: dict[int, x509.Certificate] = {}
        """By order."""
        self.statuses: dict[str, str] = {}
        """Of the authorizations, by name; `valid` by default."""
        self.answers = 0
        """To challenges. As with Boulder, a challenge stays `pending` after the first, and further ones get a 409."""
        self.polls = 0
        self.forbidden = ""
        self.window: tuple[int, int] | None = None
        """For renewals (RFC 9773). Without it, requests for it get a 404."""
        self.asked: list[str] = []
        """The certificate identifiers in those requests."""
        self.already_replaced = False
        self.transports: set[Any] = set()

    @property
    def settings(self) -> HttpSettingsChange:
        return HttpSettingsChange(
            acme_directory=f"{self.url}/directory", acme_accept_terms=True, acme_ca_certificate=CA.decode()
        )

    def names(self, order: int) -> list[str]:
        return [identifier["value"] for identifier in self.orders[order]["identifiers"]]

    async def serve(self, request: web.BaseRequest) -> web.StreamResponse:
        self.transports.add(request.transport)
        payload = _decoded((await request.json())["payload"]) if request.method == "POST" else b""
        response = self._respond(request.path.split("/")[1:], json.loads(payload or b"{}"))
        response.headers["Replay-Nonce"] = "bm9uY2U"
        return response

    def _respond(self, path: list[str], body: dict[str, Any]) -> web.Response:
        match path:
            case ["directory"]:
                names = ("newNonce", "newAccount", "newOrder", "renewalInfo")
                return web.json_response({name: f"{self.url}/{name}" for name in names})
            case ["newNonce"]:
                return web.Response()
            case ["newAccount"]:
                return web.json_response({"status": "valid"}, status=201, headers={"Location": f"{self.url}/account"})
            case ["newOrder"]:
                return self._new_order(body)
            case ["order", number]:
                return web.json_response(self._order(int(number)))
            case ["challenge"]:
                self.answers += 1
                if self.answers > 1:
                    return web.json_response(_problem("conflict", "it is being validated"), status=409)
                challenge = {"type": "http-01", "url": f"{self.url}/challenge", "token": "A" * 22, "status": "pending"}
                return web.json_response(challenge, headers={"Link": f'<{self.url}/authorization>;rel="up"'})
            case ["authorization", name]:
                self.polls += 1
                status = self.statuses.get(name, "valid")
                challenge = {"type": "http-01", "url": f"{self.url}/challenge", "token": "A" * 22, "status": "pending"}
                if status == "invalid":
                    challenge |= {"status": status, "error": _problem("dns", "no A record")}
                identifier = {"type": "dns", "value": name}
                return web.json_response({"status": status, "identifier": identifier, "challenges": [challenge]})
            case ["finalize", number]:
                self.certificates[int(number)] = _sign(x509.load_der_x509_csr(_decoded(body["csr"])), int(number))
                return web.json_response(self._order(int(number)))
            case ["certificate", number]:
                return web.Response(body=self.certificates[int(number)].public_bytes(serialization.Encoding.PEM))
            case ["renewalInfo", identifier]:
                self.asked.append(identifier)
                if self.window is not None:
                    window = dict(zip(("start", "end"), map(rfc3339nano, self.window), strict=True))
                    return web.json_response({"suggestedWindow": window}, headers={"Retry-After": "7200"})
        return web.Response(status=404)

    def _new_order(self, body: dict[str, Any]) -> web.Response:
        forbidden = {"type": "dns", "value": self.forbidden}
        if forbidden in body["identifiers"]:
            subproblem = _problem("rejectedIdentifier", "forbidden by policy", identifier=forbidden)
            return web.json_response(_problem("rejectedIdentifier", "refused", subproblems=[subproblem]), status=400)
        if "replaces" in body and self.already_replaced:
            return web.json_response(_problem("alreadyReplaced", "it has a successor"), status=409)
        self.orders.append(body)
        number = len(self.orders) - 1
        return web.json_response(self._order(number), status=201, headers={"Location": f"{self.url}/order/{number}"})

    def _order(self, number: int) -> dict[str, Any]:
        authorized = not self.statuses.keys() & self.names(number)
        unauthorized = "pending" if "pending" in self.statuses.values() else "invalid"
        return {
            "status": "valid" if number in self.certificates else "ready" if authorized else unauthorized,
            "identifiers": self.orders[number]["identifiers"],
            "authorizations": [f"{self.url}/authorization/{name}" for name in self.names(number)],
            "finalize": f"{self.url}/finalize/{number}",
            "certificate": f"{self.url}/certificate/{number}",
        }


def _sign(request: x509.CertificateSigningRequest, order: int) -> x509.Certificate:
    """The serial number is 128 plus that of the order."""
    now, issuer = datetime.now(UTC), x509.load_pem_x509_certificate(CA).subject
    builder = x509.CertificateBuilder(issuer, issuer, request.public_key(), 128 + order, now, now + timedelta(days=90))
    builder = builder.add_extension(request.extensions[0].value, critical=False)
    builder = builder.add_extension(x509.AuthorityKeyIdentifier(KEY_ID, None, None), critical=False)
    return builder.sign(load_key(CA_KEY), hashes.SHA256())


@contextlib.asynccontextmanager
async def running(directory: Path) -> AsyncIterator[AcmeServer]:
    (directory / "server.pem").write_bytes(issue("localhost", CA, CA_KEY, time.time_ns()).pem)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(directory / "server.pem")
    server = AcmeServer()
    runner = web.ServerRunner(web.Server(server.serve), shutdown_timeout=0.1)
    await runner.setup()
    try:
        await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=context).start()
        server.url = f"https://localhost:{runner.addresses[0][1]}"
        yield server
    finally:
        abort(server.transports)
        await runner.cleanup()


def abort(transports: Iterable[asyncio.Transport]) -> None:
    """Close connections without waiting for the end of TLS."""
    for transport in transports:
        transport.abort()
