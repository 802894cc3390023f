"""The errors on which another node decides, from a node of this release, of 0.10.0 and of a later one."""

import grpc
import msgspec
import pytest

from api.errors import Conflict, Forbidden, Unavailable
from api.rpc.codes import HandingOver, IdentityInUse, NodeRemoved, NotLeader
from api.rpc.errors import CODE_KEY, from_rpc, to_metadata, to_status

AS_SENT_BY_0_10 = {
    "Unavailable: this manager is not the leader; the leader is at 10.0.0.2:2377": NotLeader("10.0.0.2:2377"),
    "Unavailable: this manager is not the leader; the leader is at [fd00::1]:2377": NotLeader("[fd00::1]:2377"),
    "Unavailable: this manager is not the leader; no leader is known": NotLeader(),
    "Unavailable: leadership is being handed over": HandingOver(),
    "Forbidden: node n1 was removed from the swarm": NodeRemoved("n1"),
    "Conflict: another host, at 10.0.0.1, runs as node n1": IdentityInUse("n1", "10.0.0.1"),
}


def receive(details, metadata=()):
    failure = grpc.aio.AioRpcError(grpc.StatusCode.UNKNOWN, grpc.aio.Metadata(), grpc.aio.Metadata(*metadata), details)
    return from_rpc(failure)


@pytest.mark.parametrize(("sentence", "error"), AS_SENT_BY_0_10.items())
def test_both_releases_send_the_same_sentence_and_it_is_recognized(sentence, error):
    assert to_status(error)[1] == sentence
    received = receive(sentence)
    assert (type(received), received.details) == (type(error), error.details)


@pytest.mark.parametrize("error", AS_SENT_BY_0_10.values())
def test_the_code_decides_whatever_the_message_says(error):
    received = receive("Internal: other words", to_metadata(error))
    assert (type(received), received.details) == (type(error), error.details)


def test_an_error_that_only_has_the_same_words_is_not_taken_for_a_coded_one():
    error = Forbidden("node n1 was removed from the swarm")
    assert type(receive(to_status(error)[1], to_metadata(error))) is Forbidden
    assert type(receive("Conflict: node n1 was removed from the swarm")) is Conflict
    assert type(receive("Forbidden: the volume's node n1 was removed from the swarm")) is Forbidden


def test_a_caller_that_rewords_a_coded_error_keeps_only_its_kind():
    error = NodeRemoved("n1").reword("Cannot restart container c: it was removed", legacy_message="old")
    assert (type(error), error.legacy_message) == (Forbidden, "old")


def test_an_unknown_code_leaves_the_kind():
    received = receive("Unavailable: busy", [(CODE_KEY, msgspec.msgpack.encode(("later", {"a": "b"})))])
    assert (type(received), received.message) == (Unavailable, "busy")
