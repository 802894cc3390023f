"""`python -m cli` is `shoal`."""

import sys

from cli.main import main

if __name__ == "__main__":
    sys.exit(main())
