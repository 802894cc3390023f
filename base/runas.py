"""`python -I -S runas.py USER PROGRAM ...`: run a program as an unprivileged user.

The daemon can't change the user between fork and exec: Python then copies the whole process, and with it the state of
all other threads.
"""

from __future__ import annotations

import os
import sys

sys.path.append(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))

from base import privileges

if __name__ == "__main__":
    privileges.become(int(sys.argv[1]))
    os.execv(sys.argv[2], sys.argv[2:])
