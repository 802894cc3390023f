"""`shoald COMMAND`, which `daemon/main.py` starts."""

import sys

import cli.main


def main(shoald: str, *words: str) -> int:
    sys.argv[0] = shoald
    return cli.main.main(words, program="shoald")
