#!/usr/bin/python3
"""A stand-in for lego 5, which no supported Debian has. It has the flags, account files and errors of that version,
and leaves the order to `lego4` beside it. See https://go-acme.github.io/lego/references/ref-flags/."""

import argparse
import json
import os
import subprocess
import sys
from pathlib import Path
from urllib.parse import urlsplit

LEGO_4 = Path(__file__).with_name("lego4")


def fail(message):
    print("2026-10-20T14:36:38.861003388+02:00 INFO  Obtaining bundled SAN certificate.")
    sys.exit(f"2026-10-20T14:36:39.861003388+02:00 ERROR Error error={json.dumps(message)}")


def run(words):
    parser = argparse.ArgumentParser(allow_abbrev=False)
    for name in ("server", "email", "path", "csr", "dns", "dns.resolvers"):
        parser.add_argument(f"--{name}")
    for name in ("accept-tos", "dns.propagation.disable-ans", "dns.propagation.disable-rns"):
        parser.add_argument(f"--{name}", action="store_true")
    given = parser.parse_args(words)
    if any(name.endswith("_HOOK") for name in os.environ):
        fail("a hook would have run")

    account = Path(given.path, "accounts", urlsplit(given.server).netloc.replace(":", "_"), given.email)
    assert json.loads((account / "account.json").read_text())["id"] == given.email
    (account / "account.json").unlink()
    (account / "keys").mkdir()
    (account / f"{given.email}.key").rename(account / f"keys/{given.email}.key")
    renamed = {"--dns.propagation.disable-ans": "--dns.disable-cp"}
    flags = [renamed.get(word, word) for word in words if word != "--dns.propagation.disable-rns"]
    done = subprocess.run([LEGO_4, *flags, "run"], capture_output=True, text=True)
    if done.returncode:
        fail("obtain certificate: " + done.stderr.rpartition("Could not obtain certificates:")[2].strip())


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["--help"]:
            print("USAGE:\n   lego [global options] [command [command options]]\nGLOBAL OPTIONS:\n   --config string")
        case ["dnshelp", *_]:
            os.execv(LEGO_4, [LEGO_4, "--path=/", *sys.argv[1:]])
        case ["run", *rest]:
            run(rest)
        case _:
            fail("flag provided but not defined")
