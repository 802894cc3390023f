"""Intended differences. Each function has the condition for one, and its docstring is the reason."""

from tests.differential.generator.mounts.cases import PARENT_OF_DATA_ROOT, Case
from tests.differential.generator.mounts.judge import Difference

_WITH_MOUNTS_BELOW = ("tree of mounts", "pinned mount namespace", "pinned network namespace", PARENT_OF_DATA_ROOT)


def _is_mode_of_a_mount_point(_case: Case, found: Difference) -> bool:
    """A new mount point has mode 755, which dockerd gives it too. crun chose 1755 and 700."""
    ours, _, owner = (found.ours or "").partition(" ")
    of_crun = {"drwxr-xr-x": "drwxr-xr-t", "-rwxr-xr-x": "-rwx------"}.get(ours)
    return found.subject.startswith("host file ") and found.release == f"{of_crun} {owner}"


def _is_private_as_on_0_5_0(case: Case, found: Difference) -> bool:
    """Volumes, and the mounts below a `private` bind, get no later mounts of the host. That is so on 0.5.0 too, which
    lacks the mount in this case."""
    values = (found.ours, found.dockerd, found.release)
    propagating = [mount for mount in case.mounts if {"slave", "rslave", "shared", "rshared"} & set(mount.options)]
    is_requested = any(found.subject.endswith(f" {mount.place}") for mount in propagating)
    return found.subject.startswith("propagation ") and values == ("private", "master", None) and not is_requested


def _is_kept_in_the_user_namespace(case: Case, found: Difference) -> bool:
    """A shared bind receives the host's mounts, but no mount of a user namespace reaches the host."""
    values = (found.ours, found.release)
    return case.is_remapped and found.subject.startswith("propagation ") and values == ("shared master", "shared")


def _would_uncover_files(case: Case, found: Difference) -> bool:
    """A bind without the mounts below it shows what they hide. The kernel refuses that in a user namespace, also on
    dockerd. 0.5.0 cloned the source outside of the namespace."""
    uncovers = any(mount.source in _WITH_MOUNTS_BELOW and "not recursive" in mount.options for mount in case.mounts)
    is_refused = all("invalid argument" in (error or "") for error in (found.ours, found.dockerd))
    return case.is_remapped and uncovers and found.subject == "start" and is_refused


def _is_refused_for_two_reasons(case: Case, found: Difference) -> bool:
    """0.5.0 cannot make the target of a link into /dev, which dockerd can. dockerd refuses another mount of the case,
    or the source, which 0.5.0 accepts: an unbindable mount, or a socket at /dev/console."""
    if (found.subject, found.ours) != ("start", "ok") or "openat2 `links/" not in (found.release or ""):
        return False
    if any(mount.source == "unbindable mount" for mount in case.mounts) and "invalid argument" in (found.dockerd or ""):
        return True
    return "open /dev/console: no such device" in (found.dockerd or "")


def _replaces_ptmx(case: Case, found: Difference) -> bool:
    """A mount at /dev/ptmx replaces that link like any other. dockerd fails, and 0.5.0 fails or drops the mount."""
    indexes = [index for index, mount in enumerate(case.mounts) if str(mount.place) == "/dev/ptmx"]
    if not indexes:
        return False
    if found.subject == "start":
        return found.ours == "ok" and all("/dev/ptmx" in (error or "") for error in (found.dockerd, found.release))
    subjects = (f"sees {indexes[0]}", f"writes {indexes[0]}", f"host file {indexes[0]}/")
    return found.dockerd is None and (found.subject.startswith(subjects) or found.subject.endswith("/dev/ptmx"))


def _covers_a_bound_device(case: Case, found: Difference) -> bool:
    """The container sees its mount at /dev/random. In a user namespace, the runtimes bind their device over it."""
    subjects = [f"sees {index}" for index, mount in enumerate(case.mounts) if str(mount.place) == "/dev/random"]
    is_device = found.dockerd == found.release == "character special file 1:8"
    return case.is_remapped and found.subject in subjects and is_device and found.ours is not None


ACCEPTED = (
    _is_mode_of_a_mount_point,
    _is_private_as_on_0_5_0,
    _is_kept_in_the_user_namespace,
    _would_uncover_files,
    _is_refused_for_two_reasons,
    _replaces_ptmx,
    _covers_a_bound_device,
)


def is_accepted(case: Case, found: Difference) -> bool:
    return any(covers(case, found) for covers in ACCEPTED)
