"""Logging in to registries (Docker "Token Authentication Specification", HTTP basic authentication)."""

import asyncio
import base64
import re
import ssl
from collections.abc import Mapping, Sequence

import aiohttp
from yarl import URL

from api.errors import Unauthorized, Upstream
from api.types.auth import AuthConfig
from worker.engine.files import limits
from worker.engine.registry.decoding import decode_json
from worker.engine.registry.responses import address_of, error_of, small_body

Scopes = tuple[str, ...]
"""Rights of a token: `repository:team/app:pull,push`, each a parameter of its own."""
_CHALLENGE = re.compile(r'\b(\w+)="([^"]*)"')


class Authorization:
    """The `Authorization` headers of a session with a registry."""

    def __init__(
        self, auth: AuthConfig | None, scopes: Scopes, *, host: str | None, encrypted: bool, renamed: Sequence[str] = ()
    ) -> None:
        """`scopes`: rights for all requests of the session; none for a login to the whole registry. `encrypted`: the
        registry has TLS, so credentials go to no token service without TLS. `renamed`: the scopes by the names
        of a registry to which another has redirected, which are asked for too. `host`: the registry's."""
        self._host = host
        self._renamed = tuple(renamed)
        self._auth = auth
        self._scopes = scopes
        self._encrypted = encrypted
        self._headers: dict[Scopes, str] = {}
        self._login = asyncio.Lock()
        self.identity_token = ""
        """A token in place of the password. Registries give this token only to clients of the whole registry."""

    def header_for(self, scopes: Scopes) -> str:
        """The header for requests with `scopes`; empty before the first login."""
        return self._headers.get(scopes, self._headers.get(self._scopes, ""))

    async def log_in(
        self,
        session: aiohttp.ClientSession,
        tls: ssl.SSLContext | bool,
        challenges: Sequence[str],
        scopes: Scopes,
        used: str,
    ) -> None:
        """Answer the first known one of a registry's `challenges` after its refusal of the header `used`. Raises
        Unauthorized, Upstream."""
        scheme, fields = first_known(challenges)
        async with self._login:
            if self._headers.get(scopes, used) != used:
                return  # another request has logged in meanwhile
            if self._auth is not None and self._auth.registrytoken:
                header = f"Bearer {str.__str__(self._auth.registrytoken)}"
            elif scheme == "basic":
                if self._auth is None:
                    raise Unauthorized("no basic auth credentials")
                header = _basic_auth_header(self._auth)
            elif scheme == "bearer":
                # The scope in the challenge is ignored: at /v2/ some registries name a scope that does not exist.
                header = "Bearer " + await self._fetch_token(
                    session, tls, fields, tuple(dict.fromkeys([*scopes, *self._renamed]))
                )
            else:
                raise Unauthorized(f"registry asks for an unknown kind of authentication: {', '.join(challenges)!r}")
            self._headers[scopes] = header

    async def _fetch_token(
        self, session: aiohttp.ClientSession, tls: ssl.SSLContext | bool, fields: Mapping[str, str], scopes: Scopes
    ) -> str:
        """A token from the registry's token service."""
        realm = address_of(fields["realm"])
        if realm.scheme not in ("http", "https") or (self._encrypted and realm.scheme == "http"):
            raise Unauthorized(f"registry names a token service that is not safe: {realm}")
        try:
            async with self._request_token(session, tls, realm, fields.get("service", ""), scopes) as response:
                if response.status >= 400:
                    # A registry can name, or redirect to, a server that only this node reaches. Whoever chooses an
                    # image or reads a task's error must not get that server's pages.
                    is_own_service = realm.host == self._host and not response.history
                    error = await error_of(response, may_quote=is_own_service)
                    raise Unauthorized(f"unauthorized: {error.message}") if response.status in (401, 403) else error
                body = decode_json(await small_body(response, limits.MANIFEST_MAX, "token"), object)
        except (aiohttp.ClientError, TimeoutError, ValueError) as failure:
            raise Upstream(f"token service {realm}: {str(failure) or type(failure).__name__}") from failure
        token_response = body if isinstance(body, dict) else {}
        token, refresh = (
            token_response.get("token") or token_response.get("access_token"),
            token_response.get("refresh_token"),
        )
        if not isinstance(token, str) or not token:
            raise Unauthorized(f"token service {realm} gave no token")
        self.identity_token = refresh if isinstance(refresh, str) else ""
        return token

    def _request_token(
        self, session: aiohttp.ClientSession, tls: ssl.SSLContext | bool, realm: URL, service: str, scopes: Scopes
    ) -> aiohttp.client._RequestContextManager:
        """The request to the token service, by identity token or by password."""
        auth = self._auth
        common = {"service": service} if service else {}
        if auth is not None and auth.identitytoken:
            form = {"grant_type": "refresh_token", "refresh_token": str.__str__(auth.identitytoken)}
            form |= {"client_id": "shoal", **common, **({"scope": " ".join(scopes)} if scopes else {})}
            return session.post(realm, data=form, ssl=tls)
        query: dict[str, str | Scopes] = {**common, **({"scope": scopes} if scopes else {})}
        headers = {}
        if auth is not None and auth.username:
            headers = {"Authorization": _basic_auth_header(auth)}
            if not self._scopes:
                query |= {"account": auth.username, "client_id": "shoal", "offline_token": "true"}
        return session.get(realm.update_query(query), headers=headers, ssl=tls)


def first_known(challenges: Sequence[str]) -> tuple[str, Mapping[str, str]]:
    """The first challenge that `Authorization` can answer, parsed; ("", {}) for none."""
    parsed = map(parse_challenge, challenges)
    return next(
        (
            challenge
            for challenge in parsed
            if challenge[0] == "basic" or (challenge[0] == "bearer" and "realm" in challenge[1])
        ),
        ("", {}),
    )


def parse_challenge(header: str) -> tuple[str, Mapping[str, str]]:
    """Scheme (lower case) and parameters of a WWW-Authenticate header."""
    scheme, _, rest = header.partition(" ")
    return scheme.lower(), dict(_CHALLENGE.findall(rest))


def _basic_auth_header(auth: AuthConfig) -> str:
    pair = f"{auth.username}:{str.__str__(auth.password)}"
    return "Basic " + base64.b64encode(pair.encode()).decode("ascii")
