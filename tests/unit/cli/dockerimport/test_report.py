"""What the user sees of an import."""

import io

from cli.host.dockerimport.report import INTERVAL_S, Reporter, format_summary
from cli.host.dockerimport.source import Skipped


def test_large_copies_report_progress_periodically() -> None:
    now = [0.0]
    out = io.StringIO()
    tell = Reporter(out, 2, lambda: now[0])
    tell.begin_object("volume", "db")
    for _ in range(6):
        now[0] += INTERVAL_S / 2
        tell.count(10_000_000)
    tell.note("a word")
    tell.begin_object("image", "app")
    assert list(tell.count_bytes([b"x", b"y"])) == [b"x", b"y"]
    lines = ["[1/2] volume db", "    20 MB", "    40 MB", "    60 MB", "    note: a word", "[2/2] image app"]
    assert out.getvalue().splitlines() == lines


def test_the_summary_has_a_line_for_each_reason() -> None:
    left = [Skipped("volume", f"{number}", "there") for number in range(10)]
    left.append(Skipped("container", "web", "no room", damaged=True))
    assert format_summary([("image", "a"), ("container", "x"), ("container", "y")], left).splitlines() == [
        "imported: 1 image, 2 containers",
        f"skipped: {', '.join(f'volume {number}' for number in range(8))} and 2 more: there",
        "failed: container web: no room",
    ]
