"""`shoald COMMAND`, started by path from `daemon/main.py`. The first argument is the path of `shoald`."""

import os
import sys

if __name__ == "__main__":
    sys.path.insert(0, os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
    del sys.argv[0]
    from cli.main import main

    sys.exit(main(program="shoald"))
