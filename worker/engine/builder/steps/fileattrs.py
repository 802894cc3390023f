"""Owners and permissions of files that COPY and ADD make. Pure."""

import os
import stat

import msgspec

from worker.engine.builder.dockerfile.modes import Mode

ROOT = (0, 0)


class FileAttrs(msgspec.Struct, frozen=True):
    """Attributes of copied files."""

    owner: tuple[int, int] | None = ROOT
    """None keeps the owners of the source. Directories that have to be made belong to root then."""
    mode: Mode = stat.S_IMODE
    """Returns the permissions of a copied file."""
    unpacked: tuple[int, int] = ROOT
    """Owner of a new directory into which an archive is unpacked."""
    archived: tuple[int, int] | None = None
    """Owner of an archive's files; None keeps those that the archive names."""
    above: tuple[int, int] = ROOT
    """Owner of new directories above a copied directory."""
    directories: int = 0o755
    """Permissions of new directories above copied files."""
    copied: int = 0o755
    """Permissions of a copied directory that was not there before."""
    replaces: bool = True
    """A file can replace a directory, and a directory anything else, as in the classic builder."""

    @property
    def maker(self) -> tuple[int, int]:
        return self.owner or ROOT

    def owner_of(self, info: os.stat_result) -> tuple[int, int]:
        return self.owner if self.owner is not None else (info.st_uid, info.st_gid)
