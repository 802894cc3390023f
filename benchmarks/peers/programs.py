"""The peers' programs: packages of conda-forge, cached in .tools/peers."""

import re
import shutil
import subprocess
from pathlib import Path

from lab.paths import TOOLS, LabError, base_environment, tool_environment

CACHE = TOOLS / "peers"


def install(name: str, *packages: str) -> Path:
    """Install the packages unless they are cached, and return their prefix."""
    prefix = CACHE / name
    stamp, wanted = prefix / ".packages", " ".join(packages)
    if stamp.exists() and stamp.read_text() == wanted:
        return prefix
    if shutil.which("micromamba") is None:
        raise LabError(f"micromamba is needed to install {wanted} from conda-forge")
    print(f"installing {wanted}", flush=True)
    shutil.rmtree(prefix, ignore_errors=True)
    create = ["micromamba", "create", "--yes", "--quiet", f"--root-prefix={CACHE / 'mamba'}", f"--prefix={prefix}"]
    command = ["env", "MAMBA_REGISTER_ENVS=false", *create, "--override-channels", "-c", "conda-forge", *packages]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise LabError(f"failed to install {wanted}: {done.stderr.strip()}")
    stamp.write_text(wanted)
    return prefix


def version(program: Path) -> str:
    """The version number that `program --version` prints."""
    environment = base_environment() | tool_environment() | {"CHECKPOINT_DISABLE": "1"}  # Nomad's update check
    command = ["unshare", "--net", str(program), "--version"]
    done = subprocess.run(command, capture_output=True, text=True, env=environment, check=False)
    found = re.search(r"\d+\.\d+\.\d+", done.stdout)
    if found is None:
        raise LabError(f"{program} does not print its version: {done.stdout}{done.stderr}")
    return found[0]
