"""Sends each request to both engines, and compares the responses and the states after it."""

import http.client
import json
import re
import time
import uuid
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field

from api.wire.stdcopy import Deframer
from tests.differential.generator.framing.accepted import Difference, reason_for
from tests.differential.generator.framing.draw import Request
from tests.differential.generator.framing.scene import Scene, State
from tests.differential.generator.framing.wire import Exchange, encode
from tests.differential.run import Engine

TRIES = 3
SETTLE_S = 3.0
"""Signals, and requests whose client has gone, take effect after the response."""
_PAUSE_S = 0.05
_EXEC_IN_ERROR = re.compile("(?:Error: E|e)xec command [0-9a-f]{64}")
"""dockerd 28 has dropped the beginning, which shoald keeps for the clients of earlier versions."""


@dataclass
class Outcome:
    """Of one request on one engine."""

    responses: list[str] = field(default_factory=list)
    exec_id: str = ""
    state_at_once: State | None = None


class Runner:
    """Two engines that nobody else uses. Each becomes a swarm of its own."""

    def __init__(self, dockerd: Engine, shoald: Engine) -> None:
        self._scenes = [Scene(engine.socket, engine.version) for engine in (dockerd, shoald)]
        self.compared = 0
        """The number of requests so far."""

    def play(self, requests: Sequence[Request]) -> Difference | None:
        """The first difference that is not accepted. It shows every time, because dockerd has races."""
        found = self._play_once(requests)
        for _ in range(TRIES - 1):
            if found is None:
                break
            again = self._play_once(requests)
            found = found if again is not None and again.request == found.request else None
        return found

    def _play_once(self, requests: Sequence[Request]) -> Difference | None:
        with ThreadPoolExecutor(2) as pool:
            is_same = False
            for request in requests:
                if not is_same:
                    list(pool.map(Scene.reset, self._scenes))
                theirs, ours = pool.map(_send, self._scenes, (request, request))
                found = self._compare(request, theirs, ours, pool)
                self.compared += 1
                if found is not None and not reason_for(found):
                    return found
                is_same = found is None
        return None

    def _compare(self, request: Request, theirs: Outcome, ours: Outcome, pool: ThreadPoolExecutor) -> Difference | None:
        deadline = time.monotonic() + SETTLE_S
        expected: State | None = None
        while True:
            earlier, (expected, state) = expected, pool.map(_state, self._scenes, (theirs, ours))
            # Equal states say nothing while both engines are still at work.
            is_settled = expected.get("exec") != "running" and (expected == earlier or not _ends_later(request))
            if (state == expected and is_settled) or time.monotonic() > deadline:
                break
            time.sleep(_PAUSE_S)
        responses = " / ".join(theirs.responses), " / ".join(ours.responses)
        if _without_errors(responses[0]) != _without_errors(responses[1]):
            return Difference(request, "response", *responses, responses)
        if state != expected:
            return Difference(request, "state", _only_in(expected, state), _only_in(state, expected), responses)
        if ours.state_at_once is not None and theirs.state_at_once is not None:
            # dockerd, too, responds to some requests before it has carried them out.
            allowed = (theirs.state_at_once, expected, expected | {"exec": "running"})
            if (at_once := ours.state_at_once) not in allowed:
                shown = _only_in(theirs.state_at_once, at_once), _only_in(at_once, theirs.state_at_once)
                return Difference(request, "state at once", *shown, responses)
        return None


def _ends_later(request: Request) -> bool:
    return request.timing == "hangs up" or request.framing.half_closed or request.operation.path.endswith("/kill")


def _without_errors(responses: str) -> str:
    """The statuses and texts of errors are compared by `generator.faults`."""
    return re.sub(r"refused <.*?>(?= / |$)", "refused", responses, flags=re.DOTALL)


def _only_in(state: State, other: State) -> str:
    return str({name: value for name, value in sorted(state.items()) if name not in other or other[name] != value})


def _state(scene: Scene, outcome: Outcome) -> State:
    of_exec = {"exec": scene.exec_state(outcome.exec_id)} if outcome.exec_id else {}
    return of_exec | scene.state()


def _send(scene: Scene, request: Request) -> Outcome:
    outcome = Outcome(exec_id=scene.create_exec() if "$EXEC" in request.operation.path else "")
    for _ in range(2 if request.timing == "repeats" else 1):
        data = encode(request, {"EXEC": outcome.exec_id, "DIGEST": scene.digest, "UNIQUE": uuid.uuid4().hex})
        try:
            with Exchange(scene.socket) as exchange:
                status = exchange.send(data, request.framing)
                if request.timing == "looks at once" and not _is_at_work(request):
                    outcome.state_at_once = _state(scene, outcome)
                is_read = status >= 400 or (request.timing != "hangs up" and request.operation.response != "upgrade")
                is_websocket = status == 101 and request.operation.response == "websocket"
                read = exchange.read_messages if is_websocket else exchange.read_body
                outcome.responses.append(_describe(request, status, read()) if is_read else str(status))
        except (OSError, http.client.HTTPException) as error:
            outcome.responses.append(f"no whole response: {type(error).__name__}")
    return outcome


def _is_at_work(request: Request) -> bool:
    """Whether the head of the response leaves open what the state is."""
    return request.operation.response == "progress" or request.operation.path.endswith("/kill")


def _describe(request: Request, status: int, body: bytes) -> str:
    """See `Operation.response`."""
    kind = request.operation.response
    if status >= 400 or (kind == "progress" and b'"errorDetail"' in body):
        return f"refused <{status} {body[-300:].decode(errors='replace').strip()}>"
    if kind == "names":
        return f"{status} {_names(json.loads(body))}"
    if kind == "output":
        frames = sorted(Deframer().receive_data(body))  # the two streams have no common order
        return f"{status} {_EXEC_IN_ERROR.sub('the exec', str(frames))}"
    if kind == "websocket":
        return f"{status} {sorted(body.split())}"
    return str(status)


def _names(document: object) -> list[str]:
    """Those of the scene's objects in a list; the keys of any other document."""
    if isinstance(document, dict) and "Volumes" not in document:
        return sorted(document)
    return sorted(set(re.findall(r'"Names?": \[?"/?(gen-\w+)"', json.dumps(document))))
