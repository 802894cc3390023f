"""A private certificate authority, and a certificate from it for a server on loopback."""

import subprocess
from pathlib import Path


def issue_certificate(directory: Path) -> None:
    """Write `ca.crt`, and `public.crt` with `private.key` for 127.0.0.1."""
    directory.mkdir()
    request = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
    authority = ["-subj", "/CN=authority", "-keyout", "ca.key", "-out", "ca.crt"]
    server = ["-subj", "/CN=server", "-keyout", "private.key", "-out", "public.crt"]
    server += ["-CA", "ca.crt", "-CAkey", "ca.key"]
    server += ["-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE"]
    for options in (authority, server):
        subprocess.run([*request, *options], cwd=directory, capture_output=True, check=True)
