"""The wire between daemon and monitor, and the runtime's words."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from worker.engine.runtime import frames
from worker.engine.runtime.oom import _counter_file


@given(
    st.lists(st.tuples(st.integers(0, 255), st.binary(max_size=200)), max_size=10),
    st.lists(st.integers(1, 50), min_size=1),
)
def test_frames_survive_any_chopping(sent: list[tuple[int, bytes]], cuts: list[int]) -> None:
    content = b"".join(frames.encode_frame(kind, payload) for kind, payload in sent)
    parser = frames.Parser()
    received = []
    position = turn = 0
    while position < len(content):
        size = cuts[turn % len(cuts)]
        received += parser.feed(content[position : position + size])
        position, turn = position + size, turn + 1
    assert received == sent


def test_an_oversized_frame_is_refused() -> None:
    with pytest.raises(frames.FrameError):
        frames.Parser().feed(frames.HEADER.pack(1, frames.MAX_PAYLOAD + 1))


def test_where_out_of_memory_kills_are_counted() -> None:
    v1 = "9:memory:/shoal/c1\n1:name=systemd:/\n0::/shoal/c1\n"
    assert _counter_file(v1, "/cg") == "/cg/memory/shoal/c1/memory.oom_control"
    assert _counter_file("0::/shoal/c1\n", "/cg") == "/cg/shoal/c1/memory.events"
    assert _counter_file("1:name=systemd:/\n", "/cg") == ""
