"""Seeded property tests of the tar reader, of service labels and of cron expressions."""

import contextlib
import io
import tarfile
from datetime import UTC, datetime, timedelta

from hypothesis import given
from hypothesis import strategies as st

from api.errors import InvalidArgument
from api.rules.labels.httplabels import routes
from base.clock import NS
from base.ranges import union
from manager.cron import schedule
from manager.labels.names import NAMES
from tests.unit.test_linear_time import check_label, service
from worker.engine.files.tarstream import TarReader

PATHS = st.lists(st.text("abé =\n", min_size=1, max_size=70), min_size=1, max_size=4).map("/".join)
IDS = st.integers(0, 2**32 - 2)


@st.composite
def members(draw):
    member = tarfile.TarInfo(draw(PATHS))
    member.type = draw(st.sampled_from([tarfile.REGTYPE, tarfile.DIRTYPE, tarfile.SYMTYPE, tarfile.LNKTYPE]))
    member.mode = draw(st.integers(0, 0o7777))
    member.uid = draw(IDS)
    member.gid = draw(IDS)
    member.mtime = draw(st.integers(-(2**32), 2**33))
    content = draw(st.binary(max_size=600)) if member.isreg() else b""
    member.size = len(content)
    if member.issym() or member.islnk():
        member.linkname = draw(PATHS)
    return member, content


def write_archive(entries, archive_format):
    output = io.BytesIO()
    with tarfile.open(fileobj=output, mode="w", format=archive_format) as archive:
        for member, content in entries:
            archive.addfile(member, io.BytesIO(content))
    return output.getvalue()


FORMATS = st.sampled_from([tarfile.GNU_FORMAT, tarfile.PAX_FORMAT])


@given(st.lists(members(), max_size=3), FORMATS)
def test_the_tar_reader_returns_what_tarfile_wrote(entries, archive_format):
    reader = TarReader(io.BytesIO(write_archive(entries, archive_format)))
    actual = [
        (m.name.rstrip("/"), m.kind.encode(), m.mode, m.uid, m.gid, m.mtime_ns, m.link, reader.read(1000))
        for m in reader
    ]
    expected = [(m.name, m.type, m.mode, m.uid, m.gid, m.mtime * NS, m.linkname, content) for m, content in entries]
    assert actual == expected


@given(members(), FORMATS, st.integers(0, 1535), st.binary(min_size=1, max_size=12))
def test_a_damaged_archive_is_refused_or_within_the_limits(entry, archive_format, position, damage):
    archive = bytearray(write_archive([entry], archive_format))
    archive[position : position + len(damage)] = damage
    # With a right checksum, the damage reaches the parsers of the fields.
    archive[148:156] = b" " * 8
    archive[148:156] = b"%06o\0 " % sum(archive[:512])
    with contextlib.suppress(InvalidArgument):
        for member in TarReader(io.BytesIO(archive)):
            assert member.name
            assert member.size >= 0
            assert 0 <= member.mode <= 0o7777


FRAGMENTS = [*"019,-*/:=.@ \n\0aé²٣", "1s", "99999999999999999999", "true", "@every ", "* * * * *", "secret:", "%"]


@given(st.lists(st.sampled_from(FRAGMENTS), max_size=6).map("".join))
def test_every_label_accepts_a_value_or_refuses_it_as_invalid(value):
    for name in NAMES:
        try:
            check_label(name, value)
        except InvalidArgument as error:
            message = error.message
        else:
            continue
        assert message


@given(st.lists(st.text("abc", min_size=1, max_size=8).map("{}.example".format), min_size=1, max_size=5, unique=True))
def test_a_route_has_the_hosts_of_its_label(hosts):
    (route,) = routes(service({"shoal.http.host": ", ".join(hosts), "shoal.http.port": "80"}).labels)
    assert sorted(route.hosts) == sorted(hosts)


@given(
    st.sets(st.integers(0, 59), min_size=1, max_size=4),
    st.sets(st.integers(0, 23), min_size=1, max_size=4),
    st.integers(1_600_000_000, 2_000_000_000),
)
def test_a_cron_schedule_is_next_due_at_the_first_matching_minute(minutes, hours, now_s):
    text = f"{','.join(map(str, minutes))} {','.join(map(str, hours))} * * *"
    expected = datetime.fromtimestamp(now_s - now_s % 60 + 60, UTC)
    while expected.minute not in minutes or expected.hour not in hours:
        expected += timedelta(minutes=1)
    parsed = schedule.parse("label", text, "zone", "UTC")
    due = parsed.next(now_s * NS)
    assert due == int(expected.timestamp()) * NS
    assert parsed.latest(due) == due


@given(st.lists(st.builds(range, st.integers(0, 20), st.integers(0, 20))))
def test_a_union_has_each_number_of_its_ranges_once(ranges):
    assert list(union(ranges)) == sorted({number for numbers in ranges for number in numbers})
