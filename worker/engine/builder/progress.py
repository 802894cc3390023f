"""Reports the progress of a build: as the text of the classic builder, or as BuildKit's steps."""

from collections.abc import Sequence
from typing import Protocol

import msgspec

from base.ids import short_id
from worker.engine.builder.client import Client, Step
from worker.engine.builder.dockerfile.parser import Instruction
from worker.engine.images.platforms import Platform
from worker.engine.images.progress import Feed, Message, Report

_RED, _PLAIN = "\x1b[91m", "\x1b[0m"
_SHOWN = frozenset({"RUN", "COPY", "ADD", "WORKDIR"})
"""Instructions that change files. BuildKit shows only these."""
_LAYER_IS_HERE = ("Pull complete", "Already exists")


class Reporter(Protocol):
    """Reports on one stage. A step ends with `mark_done` or `mark_failed`, or when the next step begins."""

    def begin(self, instruction: Instruction, *, trigger: bool = False) -> None: ...

    def on_base_image(self, image: str) -> None:
        """The stage's base is this image, which may have to be pulled."""
        ...

    def on_pull_progress(self, message: Message) -> None:
        """A progress message of a pull."""
        ...

    def note(self, text: str) -> None:
        """For readers of text alone."""
        ...

    def output(self, data: bytes, *, stderr: bool) -> None: ...

    async def drain(self) -> None:
        """Wait for a slow client."""
        ...

    def on_cache_miss(self) -> None:
        """The step was not made before, and begins to work."""
        ...

    def mark_cached(self) -> None: ...

    def mark_done(self, image: str) -> None:
        """`image`: the step's image; "" if it is not to be shown."""
        ...

    def mark_failed(self, error: str) -> None: ...

    def on_stage_built(self, image: str) -> None:
        """The stage is done, with this image."""
        ...


class TextReporter:
    """The classic builder's text: `Step 1/3 : …`, ` ---> id`. All stages share one reporter, because they are built one
    after the other."""

    def __init__(self, report: Report, total: int, *, aux: bool) -> None:
        """`total`: of steps. `aux`: name the image of each stage in a message for programs."""
        self.report = report
        self._aux = aux
        self._total = total
        self._begun = 0

    def note(self, text: str) -> None:
        self.report({"stream": text})

    def begin(self, instruction: Instruction, *, trigger: bool = False) -> None:
        if not trigger:
            self._begun += 1
            self.note(f"Step {self._begun}/{self._total} : {instruction.text}")
            self.note("\n")

    def on_base_image(self, image: str) -> None:
        return

    def on_pull_progress(self, message: Message) -> None:
        self.report(message)

    def output(self, data: bytes, *, stderr: bool) -> None:
        text = data.decode("utf-8", "replace")
        self.note(f"{_RED}{text}{_PLAIN}" if stderr else text)

    async def drain(self) -> None:
        if isinstance(self.report, Feed):
            await self.report.drain()

    def on_cache_miss(self) -> None:
        return

    def mark_cached(self) -> None:
        self.note(" ---> Using cache\n")

    def mark_done(self, image: str) -> None:
        if image:
            self.note(f" ---> {short_id(image)}\n")

    def mark_failed(self, error: str) -> None:
        return

    def on_stage_built(self, image: str) -> None:
        if self._aux and image:
            self.report({"aux": {"ID": image}})


class StagePosition(msgspec.Struct, frozen=True):
    """Where a stage stands in a build for several platforms."""

    platform: Platform
    """The stage's own."""
    target: Platform
    """That of the image which needs the stage."""
    reported: set[str]
    """Titles of steps that were reported to the client, common to all platforms."""

    def __str__(self) -> str:
        return str(self.platform)

    @property
    def towards(self) -> str:
        """The title of a step that depends on the target: `linux/amd64->arm64`."""
        return f"{self}->{'/'.join(filter(None, self.target.machine))}" if self.target != self.platform else str(self)


class StepReporter:
    """Steps of a `Client`.

    With several platforms, a step that was reported for another platform is shown again only if it does its work again.
    """

    def __init__(
        self, client: Client, name: str, instructions: Sequence[Instruction], position: StagePosition | None = None
    ) -> None:
        """`name`: the stage's name; "" if there is only one stage."""
        self._client = client
        self._position = position
        self._where = f"{position} " if position is not None else ""
        self._known = ""
        self._name = f"{name} " if name else ""
        self._total = sum(instruction.name in _SHOWN for instruction in instructions)
        self._begun = 0
        self._step: Step | None = None
        self.last: Step | None = None

    def begin(self, instruction: Instruction, *, trigger: bool = False) -> None:
        self.mark_done("")
        if self._position is not None and instruction.name == "ARG" and "TARGET" in instruction.text:
            self._where = f"{self._position.towards} "
        if instruction.name not in _SHOWN:
            return
        if trigger:
            self._open("trigger", _format_title(instruction))
            return
        self._begun += 1
        self._open(f"{self._begun}/{self._total}", _format_title(instruction))

    def _open(self, number: str, text: str) -> None:
        title = f"[{self._where}{self._name}{number}] {text}"
        if self._position is not None and title in self._position.reported:
            self._known = title
            return
        if self._position is not None:
            self._position.reported.add(title)
        self._show_step(title)

    def _show_step(self, title: str) -> None:
        self._known = ""
        self._step = self.last = self._client.step(title, inputs=[self.last] if self.last is not None else [])

    def on_base_image(self, image: str) -> None:
        self._total += 1
        self._begun += 1
        self._open(f"{self._begun}/{self._total}", f"FROM {image}")

    def on_pull_progress(self, message: Message) -> None:
        layer, detail = message.get("id", ""), message.get("progressDetail")
        if self._step is not None and layer and detail is not None:
            over = message.get("status") in _LAYER_IS_HERE
            self._step.report_amount(layer, detail.get("current", 0), detail.get("total", 0), done=over)

    def note(self, text: str) -> None:
        return

    def output(self, data: bytes, *, stderr: bool) -> None:
        if self._step is not None:
            self._step.output(data, stderr=stderr)

    async def drain(self) -> None:
        return

    def on_cache_miss(self) -> None:
        if self._known:
            self._show_step(self._known)

    def mark_cached(self) -> None:
        self._known = ""
        if self._step is not None:
            self._step.mark_cached()
            self._step = None

    def mark_done(self, image: str) -> None:
        self._known = ""
        if self._step is not None:
            self._step.mark_done()
            self._step = None

    def mark_failed(self, error: str) -> None:
        self.on_cache_miss()
        if self._step is not None:
            self._step.mark_failed(error)
            self._step = None

    def on_stage_built(self, image: str) -> None:
        return


def _format_title(instruction: Instruction) -> str:
    """The text of the instruction. A heredoc that is run is shown with its beginning."""
    if instruction.name != "RUN" or not instruction.documents:
        return instruction.text
    return f"{instruction.text} ({instruction.documents[0].text.partition(chr(10))[0]}...)"
