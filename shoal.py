"""The entry points of the programs `shoal` and `shoald`.

This is the only top-level name that a wheel installs. There, this file is `shoal/__init__.py`, and the other packages
are beside it as they are in a checkout (setup.py). Their names, such as `api` and `cli`, are common in users' projects.
"""

import os
import sys


def run_client() -> int:
    _prefer_own_packages()
    from cli.main import main

    return main()


def run_daemon() -> int:
    _prefer_own_packages()
    from daemon.main import main

    return main()


def _prefer_own_packages() -> None:
    """They come before PYTHONPATH, which often names the project that is being deployed."""
    sys.path.insert(0, os.path.dirname(os.path.abspath(__file__)))
