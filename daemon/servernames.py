"""The names in a server's certificate, and the one to use in links to the web UI. Pure."""

from collections.abc import Sequence

from cryptography import x509

LOOPBACK = ("127.0.0.1", "::1", "localhost")
ALL = ("0.0.0.0", "::")
"""Wildcard addresses: they stand for every address of this host."""


def names_in_certificate(certificate_pem: bytes) -> list[str]:
    """Names and addresses that a certificate is valid for, in its order. Empty for a certificate that can't be parsed:
    the web UI can be served with it all the same."""
    try:
        certificate = x509.load_pem_x509_certificate(certificate_pem)
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except ValueError, x509.ExtensionNotFound, x509.DuplicateExtension, x509.UnsupportedGeneralNameType:
        return []
    return [*names.get_values_for_type(x509.DNSName), *map(str, names.get_values_for_type(x509.IPAddress))]


def choose_link_host(listening: str, own: str, names: Sequence[str]) -> str:
    """The host for a link to the web UI: reachable from other machines, and covered by the certificate where possible.

    Args:
        listening: the address that the web UI listens on.
        own: an address of this host.
        names: names that the certificate is valid for; empty without TLS.
    """
    here = own if listening in ALL else listening
    if here in names:
        return here
    known = [name for name in names if not name.startswith("*")]
    near = [name for name in known if name in LOOPBACK]
    far = [name for name in known if name not in LOOPBACK]
    wanted = near if listening in LOOPBACK else far or (near if listening in ALL else [])
    return wanted[0] if wanted else here
