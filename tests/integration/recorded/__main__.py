"""`python -m tests.integration.recorded`: ask the daemon of commit RELEASED again, and keep what it answers."""

import subprocess
import tempfile
from pathlib import Path

from tests.integration.recorded.recording import RELEASED, play, write
from tests.integration.shoald import running

if __name__ == "__main__":
    with tempfile.TemporaryDirectory(prefix="released-") as parent:
        checkout = Path(parent, "checkout")
        subprocess.run(["git", "worktree", "add", "--quiet", "--detach", checkout, RELEASED], check=True)
        try:
            with running(checkout=checkout) as api:
                write(play(api))
        finally:
            subprocess.run(["git", "worktree", "remove", "--force", checkout], check=True)
