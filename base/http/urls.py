"""URLs, as users and servers write them. Pure."""

from urllib.parse import quote

from yarl import URL

_MAY_STAND = "%:/?#[]@!$&'()*+,;=~"
"""With letters, digits and `-._`, all that an address may contain (RFC 3986)."""


def exact_url(text: str) -> URL:
    """An address byte for byte. Object stores sign addresses, and `/` in place of `%2F` breaks the signature. Only
    characters that no address may contain are encoded. Raises ValueError for a malformed address."""
    address = URL(quote(text, safe=_MAY_STAND), encoded=True) if text.isascii() else URL(text)
    _ = address.port  # read here, or a wrong port would be an error of the request
    return address


def with_digest(address: URL, digest: str) -> URL:
    """The address of an upload, with the digest that completes the upload."""
    return URL(f"{address}{'&' if address.raw_query_string else '?'}digest={digest}", encoded=True)


def is_same_origin(first: URL, second: URL) -> bool:
    """Whether scheme, host and effective port are equal. `URL.origin()` differs for an explicit default port."""
    return (first.scheme, first.raw_host, first.port) == (second.scheme, second.raw_host, second.port)
