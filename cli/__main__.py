"""`shoal` as a child process (`base.interpreter`), and as `python -m cli` in a checkout."""

import sys

import cli.main


def main(*words: str) -> int:
    return cli.main.main(words)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
