"""The trial's report, in Markdown. Pure."""

import re
import textwrap
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field

from lab.trial.hosts import System
from lab.trial.visitor import Request

HIDDEN = "[hidden]"
INTERRUPTED = "interrupted"
_LIMITS = (
    "The visitor leaves out the host that reboots, as a load balancer would.",
    "The page does not use the service with data, which is down while its host reboots.",
    "The backups are on host1, which also has the volume, so no volume's data crosses between hosts.",
)
_CREDENTIALS = re.compile(r"SWM(?:TKN|KEY)-\S+|(?<=://)[^/\s]+(?=@)")
"""Join tokens, unlock keys, and logins in URLs, as apt and pip print them for a mirror."""


@dataclass
class Result:
    title: str
    error: str = ""
    seconds: float = 0
    requests: list[Request] = field(default_factory=list)

    @property
    def failed_requests(self) -> list[Request]:
        return [request for request in self.requests if request.error]

    @property
    def has_passed(self) -> bool:
        return not self.error and not self.failed_requests


@dataclass
class Report:
    client: str
    systems: Sequence[System]
    titles: Sequence[str]
    """Of all steps."""
    results: list[Result] = field(default_factory=list)
    """Of those that have begun."""

    @property
    def has_passed(self) -> bool:
        return len(self.results) == len(self.titles) and all(result.has_passed for result in self.results)

    @property
    def verdict(self) -> str:
        passed = sum(result.has_passed for result in self.results)
        sent = sum(len(result.requests) for result in self.results)
        failed = sum(len(result.failed_requests) for result in self.results)
        outcome = "passed" if self.has_passed else "failed"
        if not failed and any(result.error == INTERRUPTED for result in self.results):
            outcome = "was interrupted"
        return (
            f"The trial {outcome}: {passed} of {len(self.titles)} steps passed, and {failed} of {sent} requests failed."
        )

    def render(self, private_texts: Iterable[str]) -> str:
        private_texts = sorted(filter(None, private_texts), key=len, reverse=True)
        lines = ["# Shoal trial", "", self.verdict, "", "## Systems", "", f"- client: {self.client}"]
        lines += [f"- host{number}: {system.description}" for number, system in enumerate(self.systems, 1)]
        lines += ["", "## Steps", "", "| step | result | seconds | failed requests |", "|---|---|---|---|"]
        for result in self.results:
            outcome = "passed" if result.has_passed else INTERRUPTED if result.error == INTERRUPTED else "**failed**"
            requests = f"{len(result.failed_requests)} of {len(result.requests)}" if result.requests else "no visitor"
            lines.append(f"| {result.title} | {outcome} | {result.seconds:.0f} | {requests} |")
        lines += [f"| {title} | not run | | |" for title in self.titles[len(self.results) :]]
        lines += ["", "## Limits", "", *(f"- {limit}" for limit in _LIMITS)]
        for result in self.results:
            if result.failed_requests or result.error not in ("", INTERRUPTED):
                details = "\n".join([result.error, *_describe_requests(result.failed_requests)]).strip()
                lines += ["", f"## Failed: {result.title}", ""]
                lines.append(textwrap.indent(self._redact(details, private_texts), "    "))
        return "\n".join(lines) + "\n"

    def _redact(self, text: str, private_texts: Iterable[str]) -> str:
        for private in private_texts:
            text = text.replace(private, HIDDEN)
        # A name of one word, such as `a` or `debian`, cannot be told from other words, and leads to no host.
        labels = {
            name: f"host{number}"
            for number, system in enumerate(self.systems, 1)
            for name in system.names
            if not name.isalnum()
        }
        for name in sorted(filter(None, labels), key=len, reverse=True):
            text = re.sub(rf"(?<![\w.]){re.escape(name)}(?!\w)", labels[name], text)
        return _CREDENTIALS.sub(HIDDEN, text)


def _describe_requests(failed: Iterable[Request]) -> Iterator[str]:
    times: dict[tuple[str, str], list[float]] = {}
    for request in failed:
        times.setdefault((request.address, request.error), []).append(request.sent_s)
    for (address, error), sent in times.items():
        yield f"{address}: {len(sent)} failed, from second {min(sent):.1f} to {max(sent):.1f}: {error}"
