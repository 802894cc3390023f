"""The errors on which another node decides something. Each crosses a connection with its code and its details, so no
decision depends on a message.

A node of release 0.10.0 sends and reads only the message. So each class spells its message once, as `SENTENCES`, which
both writes and recognizes it, and `tests/wirenames` pins them. Other details need a new code.
"""

import re
from typing import ClassVar, Final

from api.errors import Conflict, Forbidden, ShoalError, Unavailable, kind_of


class CodedError(ShoalError):
    CODE: ClassVar[str]
    SENTENCES: ClassVar[tuple[str, ...]]
    """The first one whose details are all given is the message."""

    def __init__(self, **details: str) -> None:
        self.details = details
        sentence = next(text for text in self.SENTENCES if all(details[name] for name in _DETAIL.findall(text)))
        super().__init__(sentence.format_map(details))

    def reword(self, message: str, *, legacy_message: str = "") -> ShoalError:
        """Without the code, which says something about the call that has failed, and not about its caller."""
        return kind_of(self)(message, legacy_message=legacy_message)


class NotLeader(CodedError, Unavailable):
    """This manager has done nothing, because it does not lead. `leader_addr` is empty without a known leader."""

    CODE = "not-leader"
    SENTENCES = (
        "this manager is not the leader; the leader is at {leader_addr}",
        "this manager is not the leader; no leader is known",
    )

    def __init__(self, leader_addr: str = "") -> None:
        super().__init__(leader_addr=leader_addr)
        self.leader_addr = leader_addr


class HandingOver(CodedError, Unavailable):
    """The leader has done nothing, because it takes no proposals during a handover."""

    CODE = "handing-over"
    SENTENCES = ("leadership is being handed over",)

    def __init__(self) -> None:
        super().__init__()


class NodeRemoved(CodedError, Forbidden):
    """The node is no member any more. Its tasks run elsewhere, or nowhere."""

    CODE = "node-removed"
    SENTENCES = ("node {node_id} was removed from the swarm",)

    def __init__(self, node_id: str) -> None:
        super().__init__(node_id=node_id)
        self.node_id = node_id


class IdentityInUse(CodedError, Conflict):
    """The host at the address `holder` has this node's session, as after a disk was cloned."""

    CODE = "identity-in-use"
    SENTENCES = ("another host, at {holder}, runs as node {node_id}", "another host runs as node {node_id}")

    def __init__(self, node_id: str, holder: str = "") -> None:
        super().__init__(node_id=node_id, holder=holder)
        self.holder = holder


BY_CODE: Final[dict[str, type[CodedError]]] = {
    error.CODE: error for error in (NotLeader, HandingOver, NodeRemoved, IdentityInUse)
}
_DETAIL: Final = re.compile(r"\{(\w+)\}")


def recognize(error: ShoalError) -> ShoalError:
    """The coded error behind one that has arrived without a code, or else that error itself."""
    for coded in BY_CODE.values():
        if not issubclass(coded, type(error)):
            continue
        for sentence in coded.SENTENCES:
            # The sentences have no other characters with a meaning in a regular expression.
            if match := re.fullmatch(_DETAIL.sub(r"(?P<\1>\\S+)", sentence), error.message):
                return coded(**match.groupdict())
    return error
