"""Registry credentials from clients (`X-Registry-Auth`, POST /auth). Secrets stay masked in logs."""

from __future__ import annotations

import base64
import binascii
import hashlib

import msgspec

from api.errors import InvalidArgument
from api.types import lenient
from base.logsetup import Secret

LOGIN_REFUSED = "pull access denied"
"""In the error of a pull whose login the registry does not accept."""
LIMIT_REACHED = "The registry limits requests"
"""In the error of a request that a registry has refused with status 429."""


class AuthConfig(msgspec.Struct, kw_only=True):
    """A client's credentials for a registry: a user and password, or a token (v1.24 "Create an image")."""

    username: str = ""
    password: str = ""
    email: str = ""
    serveraddress: str = ""
    identitytoken: str = ""
    """An OAuth2 refresh token: exchanged for an access token at the registry's token service."""
    registrytoken: str = ""
    """A bearer token, sent unchanged."""

    def __post_init__(self) -> None:
        self.password = Secret(self.password)
        self.identitytoken = Secret(self.identitytoken)
        self.registrytoken = Secret(self.registrytoken)

    def is_empty(self) -> bool:
        """True without any credentials."""
        return not (self.username or self.identitytoken or self.registrytoken)


def decode_auth(header: str) -> AuthConfig | None:
    """An `X-Registry-Auth` value: base64 (either alphabet) of an AuthConfig; None for an empty value and for empty
    credentials.

    Raises InvalidArgument for any other text.
    """
    if not header:
        return None
    try:
        raw = base64.urlsafe_b64decode(header.replace("+", "-").replace("/", "_") + "=" * (-len(header) % 4))
        config = lenient.decode(raw, AuthConfig)
    except (binascii.Error, ValueError, RecursionError, msgspec.MsgspecError) as error:
        raise InvalidArgument(f"invalid X-Registry-Auth header: {error}") from None
    return None if config == AuthConfig() else config


def login_digest(header: str) -> str:
    """Identifies an X-Registry-Auth header in reports. Too short to confirm a guessed password."""
    return hashlib.sha256(header.encode()).hexdigest()[:4]
