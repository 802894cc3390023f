"""The differences that are meant, each with its reason. Pure."""

from collections.abc import Callable
from dataclasses import dataclass

from tests.differential.generator.framing.draw import FIRST, Request


@dataclass(frozen=True)
class Difference:
    request: Request
    place: str
    """`response`, `state` or `state at once`."""
    dockerd: str
    shoald: str
    responses: tuple[str, str]
    """dockerd's and shoald's."""

    def __str__(self) -> str:
        return f"{self.request}\n  {self.place}\n  dockerd: {self.dockerd}\n  shoald:  {self.shoald}"


def _only_dockerd_refuses(words: str, when: Callable[[Request], object]) -> Callable[[Difference], bool]:
    def applies(found: Difference) -> bool:
        theirs, ours = found.responses
        return words in theirs and ours[:1] in "123" and bool(when(found.request))

    return applies


def _has_warnings(found: Difference) -> bool:
    theirs, ours = found.responses
    return found.place == "response" and theirs != ours == theirs.replace("['Id']", "['Id', 'Warnings']")


def _is_cancelled_by_dockerd(found: Difference) -> bool:
    theirs, ours = found.responses
    is_emptied = found.request.operation.path in ("/containers/gen-up/logs", "/volumes") and "200 []" in theirs
    is_answered = ours.startswith("200 [") and "200 []" not in ours
    return found.request.framing.half_closed and ("context canceled" in theirs or (is_emptied and is_answered))


def _is_build_or_pull(request: Request) -> bool:
    return request.operation.path == "/build" or "fromImage" in request.operation.always


def _is_cancelled_by_shoald(found: Difference) -> bool:
    request = found.request
    return request.framing.half_closed and _is_build_or_pull(request) and found.responses[1].startswith("refused <499 ")


def _is_image_of_a_race(found: Difference) -> bool:
    nothing, image = sorted((found.dockerd, found.shoald), key=len)
    is_race = found.request.timing == "hangs up" and _is_build_or_pull(found.request)
    return is_race and nothing == "{}" and image.startswith("{'image ")


def _is_exec_dropped_by_dockerd(found: Difference) -> bool:
    has_left = found.request.timing == "hangs up" or found.request.framing.half_closed
    return has_left and (found.dockerd, found.shoald) == ("{'exec': 'exit code 126'}", "{'exec': 'exit code 5'}")


def _has_only_named_streams(found: Difference) -> bool:
    request, values = found.request, dict(found.request.parameters)
    wanted = [text for name, text in (("stderr", b"err"), ("stdout", b"out")) if values.get(name) == "1"]
    is_old = request.operation.response == "websocket" and request.version == FIRST
    return is_old and bool({"stdout", "stderr"} & {*values}) and {*found.shoald.split(" / ")} == {f"101 {wanted}"}


def _is_load_dropped_by_dockerd(found: Difference) -> bool:
    has_left = found.request.timing == "hangs up" or found.request.framing.half_closed
    return has_left and (found.dockerd, found.shoald) == ("{}", "{'image gen-loaded:v1': {}}")


ACCEPTED: dict[str, Callable[[Difference], bool]] = {
    "the document of API 1.24 gives a new exec `Warnings`": _has_warnings,
    "dockerd takes a half-close for the client's end, and cancels some requests": _is_cancelled_by_dockerd,
    "both cancel a build or pull after a half-close, but dockerd may have sent its status": _is_cancelled_by_shoald,
    "dockerd sometimes drops a load whose client has left": _is_load_dropped_by_dockerd,
    "a short build or pull may be over before its client's end cancels it": _is_image_of_a_race,
    "dockerd does not start an exec whose client leaves during the launch": _is_exec_dropped_by_dockerd,
    "before 1.42, dockerd ignores which streams a websocket names": _has_only_named_streams,
    "dockerd takes any chunked body of a start for settings": _only_dockerd_refuses(
        "non-empty request body", lambda request: request.framing.chunk_bytes
    ),
    "dockerd wants a Content-Type for an empty chunked body": _only_dockerd_refuses(
        "malformed Content-Type header ()", lambda request: request.framing.chunk_bytes and not request.body
    ),
    "shoald has always accepted `Upgrade: tcp` for a session": _only_dockerd_refuses(
        "protocol tcp not supported", lambda request: request.operation.path == "/session"
    ),
}


def reason_for(found: Difference) -> str:
    """Empty for a difference that is not accepted."""
    return next((reason for reason, applies in ACCEPTED.items() if applies(found)), "")
