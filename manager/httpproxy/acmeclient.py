"""The requests of an ACME order (RFC 8555), made with the `acme` library. Blocking.

Imported on first use: the library takes memory that most managers never need.
"""

from __future__ import annotations

import contextlib
import os
import ssl
import time
from collections.abc import Iterator
from email.utils import parsedate_to_datetime
from typing import Any, NamedTuple

import requests
from acme import challenges, client, errors, messages
from josepy import b64, jwa, jwk
from josepy import errors as jose_errors

from api.types.httpproxy import AcmeSettings
from base.libc import memfd_create
from manager.httpproxy import x509

TIMEOUT_S = 20
POLL_S = 1.0
ERROR_LENGTH_MAX = 600
_PASSING_ERRORS = ("badNonce", "serverInternal", "rateLimited", "orderNotReady")
"""Errors after which an open order is still usable."""


class AcmeError(Exception):
    def __init__(self, message: str, *, refused: bool, retry_after_s: float = 0) -> None:
        """`refused`: the CA has rejected the account or the order, so that repeating the request is of no use."""
        super().__init__(" ".join(message.split())[:ERROR_LENGTH_MAX])
        self.refused = refused
        self.retry_after_s = retry_after_s


class Progress(NamedTuple):
    chain_pem: bytes
    """Empty while the order is not complete."""
    poll_s: float


def thumbprint(key_pem: bytes) -> str:
    """Of an account key (RFC 7638), as it appears in key authorizations."""
    return str(b64.b64encode(_account_key(key_pem).thumbprint()).decode())


def _account_key(key_pem: bytes) -> Any:
    return jwk.JWKEC(key=x509.load_key(key_pem))


class AcmeClient:
    """For one attempt to get a certificate. Methods raise AcmeError."""

    def __init__(self, settings: AcmeSettings, account_key_pem: bytes) -> None:
        self._settings = settings
        self._key = _account_key(account_key_pem)
        self._network: Any = client.ClientNetwork(self._key, alg=jwa.ES256, user_agent="shoal", timeout=TIMEOUT_S)
        self._network.session.auth = lambda request: request  # or requests sends the logins of root's ~/.netrc
        self._network.session.hooks["response"].append(self._record_response)
        self._client: Any = None
        self._status = 0
        self._retry_after_s = 0.0

    def close(self) -> None:
        self._network.session.close()

    def log_in(self) -> None:
        """Create the account, or find it by its key."""
        with self._requests():
            directory = client.ClientV2.get_directory(self._settings.directory, self._network)
            self._client = client.ClientV2(directory, self._network)
            new = messages.NewRegistration.from_data(email=self._settings.email or None, terms_of_service_agreed=True)
            try:
                self._client.new_account(new)
            except errors.ConflictError as existing:
                self._network.account = messages.RegistrationResource(
                    uri=existing.location, body=messages.Registration()
                )
                if new.contact:
                    self._post(existing.location, messages.UpdateRegistration(contact=new.contact))

    def place_order(self, host: str) -> str:
        """Returns the order's URL."""
        with self._requests():
            identifier = messages.Identifier(typ=messages.IDENTIFIER_FQDN, value=host)
            response = self._post(self._client.directory["newOrder"], messages.NewOrder(identifiers=[identifier]))
            return str(response.headers["Location"])

    def advance(self, url: str, request_pem: bytes) -> Progress:
        """Take the step that the order's status calls for. The status comes from the CA, so no step is taken twice."""
        with self._requests():
            order = messages.Order.from_json(self._post(url).json())
            if order.status == messages.STATUS_VALID:
                return Progress(self._post(order.certificate).content, 0)
            if order.status == messages.STATUS_READY:
                self._client.begin_finalization(messages.OrderResource(body=order, uri=url, csr_pem=request_pem))
            elif order.status != messages.STATUS_PROCESSING:
                poll_s = self._retry_after_s
                for authorization_url in order.authorizations:
                    self._authorize(authorization_url)
                if order.status != messages.STATUS_PENDING:
                    raise AcmeError(_describe(order.error) if order.error else "the order is invalid", refused=True)
                self._retry_after_s = max(self._retry_after_s, poll_s)
            return Progress(b"", max(self._retry_after_s, POLL_S))

    def _authorize(self, url: str) -> None:
        authorization = messages.Authorization.from_json(self._post(url).json())
        challenge = next((each for each in authorization.challenges if isinstance(each.chall, challenges.HTTP01)), None)
        if authorization.status == messages.STATUS_VALID:
            return
        if challenge is None:
            raise AcmeError("the CA offers no HTTP-01 challenge for this name", refused=True)
        if authorization.status != messages.STATUS_PENDING:
            reason = _describe(challenge.error) if challenge.error else f"authorization {authorization.status.name}"
            raise AcmeError(reason, refused=True)
        if challenge.status == messages.STATUS_PENDING:
            self._client.answer_challenge(challenge, challenge.chall.response(self._key))

    def _post(self, url: str, body: object = None) -> Any:
        """Without a body, a POST-as-GET."""
        return self._network.post(url, body, new_nonce_url=self._client.directory["newNonce"])

    def _record_response(self, response: Any, **_: object) -> None:
        self._status = response.status_code
        self._retry_after_s = retry_after_s(response.headers.get("Retry-After", ""), time.time())

    @contextlib.contextmanager
    def _requests(self) -> Iterator[None]:
        """Provides the trusted roots, and translates errors."""
        self._status, self._retry_after_s = 0, 0.0
        try:
            with os.fdopen(memfd_create("acme-roots"), "wb", buffering=0) as roots:
                roots.write(self._settings.ca_pem)
                system_roots = ssl.get_default_verify_paths().cafile or True
                self._network.verify_ssl = f"/proc/self/fd/{roots.fileno()}" if self._settings.ca_pem else system_roots
                yield
        except messages.Error as error:
            refused = error.code not in _PASSING_ERRORS and self._status < 500
            raise AcmeError(_describe(error), refused=refused, retry_after_s=self._retry_after_s) from None
        except (requests.RequestException, OSError) as error:
            if isinstance(error, ValueError) and self._status:
                raise self._unexpected(error) from None
            raise AcmeError(f"cannot reach {self._settings.directory}: {_root_cause(error)}", refused=False) from None
        except (errors.Error, jose_errors.Error, AttributeError, LookupError, TypeError, ValueError) as error:
            raise self._unexpected(error) from None

    def _unexpected(self, error: Exception) -> AcmeError:
        return AcmeError(
            f"unexpected response from {self._settings.directory} (HTTP {self._status}): {error}",
            refused=self._status in (404, 410),
            retry_after_s=self._retry_after_s,
        )


def retry_after_s(header: str, now_s: float) -> float:
    """The delay in a Retry-After header, which has seconds or a date; 0 for anything else."""
    try:
        return max(float(int(header)) if header.isdecimal() else parsedate_to_datetime(header).timestamp() - now_s, 0)
    except (ValueError, OverflowError):
        return 0


def _describe(error: Any) -> str:
    details = [error.detail or error.title or "", *(each.detail or "" for each in error.subproblems or ())]
    return f"{error.code or error.typ}: {'; '.join(filter(None, details))}"


def _root_cause(error: BaseException) -> BaseException:
    while (cause := error.__cause__ or error.__context__) is not None:
        error = cause
    return error
