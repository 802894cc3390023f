"""AppArmor's profiles: the engine's own, which containers have by default, and those of the host's administrator.

Programs that tidy up AppArmor remove profiles without a file in /etc/apparmor.d, so each start of a container looks
whether its profile is still loaded.
"""

import os
import shutil
from pathlib import Path

from api.errors import Internal, InvalidArgument
from base.programs import ProgramError, run_program

DEFAULT = "docker-default"
"""Docker's name: users and tools know it. A dockerd on the same host uses the profile that it finds."""
_DEFAULT_FILE = Path(__file__).with_name(f"{DEFAULT}.apparmor")
UNCONFINED = "unconfined"
_PARSER = "apparmor_parser"
_SBIN = "/usr/sbin:/sbin"
LOAD_S = 30.0
_ABI = Path("/etc/apparmor.d/abi/3.0")
"""What the rules of the profile are about. Without it, some parsers leave out the rules for networks, and later ones
would refuse what the profile does not know."""
_CONTAINED = Path("/run/systemd/container")
PROFILES = Path("/sys/kernel/security/apparmor/profiles")


def is_enabled(switch: Path = Path("/sys/module/apparmor/parameters/enabled")) -> bool:
    return switch.exists() and switch.read_text().startswith("Y")


def parser() -> str | None:
    """The program that loads profiles, if it can do so here: an engine in a container may load none."""
    contained = os.environ.get("container") or _CONTAINED.exists()  # noqa: SIM112 - systemd's name
    if contained or not is_enabled() or not PROFILES.exists():
        return None
    return shutil.which(_PARSER, path=f"{os.environ.get('PATH', '')}:{_SBIN}")


def load(file: Path = _DEFAULT_FILE) -> None:
    """Load one of Shoal's own profiles, in place of an older one. Blocking. Raises Internal."""
    program = parser()
    if program is None:
        raise Internal(f"AppArmor: {_PARSER} is missing")
    features = [f"--policy-features={_ABI}"] if _ABI.exists() else []
    try:
        run_program([program, *features, "--replace", "--skip-cache", str(file)], timeout_s=LOAD_S)
    except ProgramError as error:
        raise Internal(f"AppArmor: the profile {file.stem} can't be loaded: {error}") from error


def loaded_profiles(profiles: Path = PROFILES) -> set[str] | None:
    """Blocking. None if they cannot be listed."""
    try:
        return {line.rpartition(" (")[0] for line in profiles.read_text().splitlines()}
    except OSError:
        return None


def ensure_profile(profile: str, profiles: Path = PROFILES) -> None:
    """Blocking. Make sure that a container can start under this profile.

    Raises:
        InvalidArgument: the host has no such profile.
        Internal: the engine's own profile is gone, and can't be loaded again.
    """
    if profile in ("", UNCONFINED):
        return
    loaded = loaded_profiles(profiles)
    if loaded is None or profile in loaded:  # if they cannot be listed, the runtime will report it
        return
    if profile != DEFAULT:
        raise InvalidArgument(f'AppArmor: the profile "{profile}" is not loaded on this host')
    load()
