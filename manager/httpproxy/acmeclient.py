"""The requests of an ACME order (RFC 8555), made with the `acme` library. Blocking.

Imported on first use: the library takes memory that most managers never need.
"""

import contextlib
import os
import ssl
import time
from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime
from email.utils import parsedate_to_datetime
from typing import Any, NamedTuple

import requests
from acme import challenges, client, errors, messages
from josepy import b64, json_util, jwa, jwk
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
    def __init__(
        self, message: str, *, refused: bool, retry_after_s: float = 0, hosts: Mapping[str, str] | None = None
    ) -> None:
        """
        Args:
            refused: the CA has rejected the account or the order, so that repeating the request is of no use.
            hosts: the reason for each name that the CA has rejected, if it names them.
        """
        super().__init__(_to_one_line(message))
        self.hosts = {host: _to_one_line(reason) for host, reason in (hosts or {}).items()}
        self.refused = refused
        self.retry_after_s = retry_after_s


class _ReplacingOrder(messages.NewOrder):
    replaces: str = json_util.field("replaces")


class Progress(NamedTuple):
    chain_pem: bytes
    """Empty while the order is not complete."""
    poll_s: float


def compute_thumbprint(key_pem: bytes) -> str:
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
        self._answered: set[str] = set()
        """The URLs of challenges. Let's Encrypt shows one as `pending` while it validates."""
        self._status = 0
        self._retry_after_s = 0.0

    def close(self) -> None:
        self._network.session.close()

    def log_in(self) -> None:
        """Create the account, or find it by its key."""
        with self._wrap_requests():
            self._read_directory()
            new = messages.NewRegistration.from_data(email=self._settings.email or None, terms_of_service_agreed=True)
            try:
                self._client.new_account(new)
            except errors.ConflictError as existing:
                self._network.account = messages.RegistrationResource(
                    uri=existing.location, body=messages.Registration()
                )
                if new.contact:
                    self._post(existing.location, messages.UpdateRegistration(contact=new.contact))

    def create_order(self, hosts: Sequence[str], replaces: str) -> str:
        """Returns the order's URL. `replaces`: the `x509.renewal_id` of the present certificate, if there is one. A CA
        may exempt such an order from its rate limits."""
        with self._wrap_requests():
            url = self._client.directory["newOrder"]
            identifiers = [messages.Identifier(typ=messages.IDENTIFIER_FQDN, value=host) for host in hosts]
            if replaces and self._renewal_url():
                try:
                    response = self._post(url, _ReplacingOrder(identifiers=identifiers, replaces=replaces))
                    return str(response.headers["Location"])
                except messages.Error, errors.ClientError:  # such as alreadyReplaced, after a failed order
                    if self._status == 429:
                        raise
            return str(self._post(url, messages.NewOrder(identifiers=identifiers)).headers["Location"])

    def advance_order(self, url: str, key_pem: bytes) -> Progress:
        """Take the step that the order's status calls for. The status comes from the CA, so no step is taken twice."""
        with self._wrap_requests():
            order = messages.Order.from_json(self._post(url).json())
            if order.status == messages.STATUS_VALID:
                return Progress(self._post(order.certificate).content, 0)
            if order.status == messages.STATUS_READY:
                request_pem = x509.signing_request((identifier.value for identifier in order.identifiers), key_pem)
                self._client.begin_finalization(messages.OrderResource(body=order, uri=url, csr_pem=request_pem))
            elif order.status != messages.STATUS_PROCESSING:
                poll_s = self._retry_after_s
                self._answer_challenges(order)
                self._retry_after_s = max(self._retry_after_s, poll_s)
            return Progress(b"", max(self._retry_after_s, POLL_S))

    def renewal_window(self, renewal_id: str) -> tuple[tuple[int, int] | None, float]:
        """The times between which the CA suggests to renew a certificate, if it does, and when to ask again."""
        with self._wrap_requests():
            self._read_directory()
            if not renewal_id or not self._renewal_url():
                return None, 0
            window = self._network.get(f"{self._renewal_url()}/{renewal_id}").json()["suggestedWindow"]
            start, end = (x509.to_ns(datetime.fromisoformat(window[key])) for key in ("start", "end"))
            return (start, end) if start <= end else None, self._retry_after_s

    def _read_directory(self) -> None:
        directory = client.ClientV2.get_directory(self._settings.directory, self._network)
        self._client = client.ClientV2(directory, self._network)

    def _renewal_url(self) -> str:
        return str(getattr(self._client.directory, "renewalInfo", "")).rstrip("/")

    def _answer_challenges(self, order: Any) -> None:
        """Answers the open challenges. Raises AcmeError once all names of a failed order have their result."""
        rejected, validating, pending = {}, False, order.status == messages.STATUS_PENDING
        for url in order.authorizations:
            authorization = self._post(url).json()  # the library cannot parse the status `expired`
            host, status = authorization["identifier"]["value"], authorization["status"]
            if status == "valid":
                continue
            offered = [
                challenge
                for challenge in authorization.get("challenges", ())
                if challenge["type"] == challenges.HTTP01.typ
            ]
            if status != "pending":
                error = offered[0].get("error") if offered else None
                rejected[host] = (
                    _describe_error(messages.Error.from_json(error)) if error else f"authorization {status}"
                )
            elif not offered:
                rejected[host] = "the CA offers no HTTP-01 challenge for this name"
            elif offered[0]["status"] == "processing" or offered[0]["url"] in self._answered:
                validating = True
            elif pending and offered[0]["status"] == "pending":
                self._answer_challenge(offered[0])
        if (rejected or not pending) and not validating:
            reason = _describe_error(order.error) if order.error else "the order is invalid"
            raise AcmeError(next(iter(rejected.values()), reason), refused=True, hosts=rejected)

    def _answer_challenge(self, offered: Mapping[str, Any]) -> None:
        """Each further answer could start another validation, and count against the CA's limit of failures."""
        challenge = messages.ChallengeBody.from_json(offered)
        try:
            self._client.answer_challenge(challenge, challenge.chall.response(self._key))
        except messages.Error, errors.Error:
            if self._status != 409:  # an earlier attempt, or an earlier leader, has answered it
                raise
        self._answered.add(offered["url"])

    def _post(self, url: str, body: object = None) -> Any:
        """Without a body, a POST-as-GET."""
        return self._network.post(url, body, new_nonce_url=self._client.directory["newNonce"])

    def _record_response(self, response: Any, **_: object) -> None:
        self._status = response.status_code
        self._retry_after_s = retry_after_s(response.headers.get("Retry-After", ""), time.time())

    @contextlib.contextmanager
    def _wrap_requests(self) -> Iterator[None]:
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
            parts = (error, *(error.subproblems or ()))
            hosts = {part.identifier.value: _describe_error(part) for part in parts if part.identifier and refused}
            raise AcmeError(
                _describe_error(error), refused=refused, retry_after_s=self._retry_after_s, hosts=hosts
            ) from None
        except (requests.RequestException, OSError) as error:
            if isinstance(error, ValueError) and self._status:
                raise self._unexpected_response_error(error) from None
            raise AcmeError(f"cannot reach {self._settings.directory}: {_root_cause(error)}", refused=False) from None
        except (errors.Error, jose_errors.Error, AttributeError, LookupError, TypeError, ValueError) as error:
            raise self._unexpected_response_error(error) from None

    def _unexpected_response_error(self, error: Exception) -> AcmeError:
        return AcmeError(
            f"unexpected response from {self._settings.directory} (HTTP {self._status}): {error}",
            refused=self._status in (404, 410),
            retry_after_s=self._retry_after_s,
        )


def retry_after_s(header: str, now_s: float) -> float:
    """The delay in a Retry-After header, which has seconds or a date; 0 for anything else."""
    try:
        return max(float(int(header)) if header.isdecimal() else parsedate_to_datetime(header).timestamp() - now_s, 0)
    except ValueError, OverflowError:
        return 0


def _to_one_line(message: str) -> str:
    return " ".join(message.split())[:ERROR_LENGTH_MAX]


def _describe_error(error: Any) -> str:
    details = [error.detail or error.title or "", *(subproblem.detail or "" for subproblem in error.subproblems or ())]
    return f"{error.code or error.typ}: {'; '.join(filter(None, details))}"


def _root_cause(error: BaseException) -> BaseException:
    while (cause := error.__cause__ or error.__context__) is not None:
        error = cause
    return error
