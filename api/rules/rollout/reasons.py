"""Why a deployment has failed: a code with arguments, which becomes a sentence last. Pure."""

import enum
from collections.abc import Mapping
from typing import Final, NamedTuple

import msgspec

from api.types.swarm_views import TaskView

ALLOW_BROKEN: Final = "--allow-broken-addresses"


class Code(enum.Enum):
    """Each value is the sentence. The arguments are names and numbers that readers see anyway."""

    ERROR = ""
    SERVICE_FAILED = "{service}: "
    NO_NODE = "{service}: failed, no node fits"
    SUPERSEDED = "{service}: failed, another command has changed it"
    CRASHED = "{service}: a task of the new version has crashed"
    NEVER_RAN = "{service}: no replica of the new version has run: "
    ADDRESS_BROKEN = "{address} worked before it, and {seconds} s after it: {state}"
    RENAMED_BROKEN = "{address} replaces a name that worked, and {seconds} s after the deployment: {state}"
    GIVES_ERROR = "{address} gives {state}"
    STAYS = "{service}: was not restored, because {why}"
    LEFT_RUNNING = "{service}: is left running, because it may be changing its data"

    # Why a service keeps its new version.
    CHANGES_DATA = "it may be changing its data"
    UPGRADED_FILES = "it has writable data and another image, which may have upgraded the files"
    PAUSES = "its failure_action is pause"
    CONTINUES = "its failure_action is continue"
    STILL_STARTING = "it is still starting"
    CHANGED_BY_OTHERS = "another command has changed it"
    LEFT_DATA = "its earlier data lacks what it has written since"
    NEEDED = "a service that was not restored depends on it"
    RESTORATION_FAILED = "its restoration has failed"


class Line(NamedTuple):
    """Of a report. Readers get Shoal's own words, and only what `api.rules.wording.descriptions` knows of the
    quotation."""

    words: str
    quotation: str = ""
    """Text of a node or a program, which may have a password."""
    ending: str = ""
    """More own words."""
    is_log: bool = False
    """The quotation is a task's output."""

    @property
    def text(self) -> str:
        return self.words + self.quotation + self.ending


class Reason(msgspec.Struct, frozen=True):
    code: Code
    arguments: Mapping[str, str] = {}
    quotation: str = ""
    task: TaskView | None = None
    """Its error and its output explain more."""

    def describe(self) -> list[Line]:
        first, *others = self.quotation.splitlines() or [""]
        return [Line(self.code.value.format_map(self.arguments), first), *(Line("", line) for line in others)]
