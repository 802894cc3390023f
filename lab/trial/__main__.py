"""The entry point of `script/trial`."""

import sys

from lab.trial.command import main

sys.exit(main(sys.argv[1:]))
