"""The time of every parser grows linearly with its input. tests/unit/builder/test_growth.py has the Dockerfile.

Each construct is repeated or nested at two sizes. Executed lines are counted, which does not depend on the machine's
load. A regular expression or a copy is one line however long it takes, so the thread's CPU time is compared too, with
a wide margin. A parser may refuse an input, but only with its own kind of error.
"""

import contextlib
import gc
import io
import re
import struct
import sys
import tarfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any, NamedTuple

import pytest

from api.errors import InvalidArgument
from api.rules.labels import httppolicy
from api.rules.specs import constraints, specdiff
from api.rules.volumes import backups
from api.rules.wording import descriptions, logins
from api.types import lenient
from api.types.container import ContainerConfig, HostConfig, PortBinding
from api.types.mount import Mount
from api.types.objects import SwarmNetwork
from api.types.swarm import ContainerSpec, IPAMOptions, IPAMPool, NetworkSpec, ServiceSpec, TaskSpec
from api.wire import filters, protobuf, stdcopy
from base import gotemplate, pem
from base.clock import parse_duration, parse_time
from base.http import http2
from manager.allocator.networks import allocate_network
from manager.controlapi import networks, validate
from manager.labels import names as label_names
from manager.labels.validate import check_labels
from worker.engine.builder import git
from worker.engine.builder.dockerfile.mountflags import parse_mounts
from worker.engine.buildkit.session_messages import Packet, Stat
from worker.engine.containers.config import binds, config, hostconfig, mounts
from worker.engine.files.tarstream import TarReader
from worker.engine.images import reference
from worker.engine.images.filters import compile_glob
from worker.engine.networks.dns import etcfiles, responses
from worker.engine.networks.httpproxy import logformat
from worker.engine.networks.probes import packets
from worker.engine.registry.authorization import parse_challenge
from worker.engine.runtime import users

FACTOR = 16
"""Between the two sizes. A linear parser takes 16 times as long, a quadratic one 256 times."""
LINES_FACTOR_MAX = 24
CPU_FACTOR_MAX = 64
CPU_NOISE_S = 0.01
TRIES = 4
REFUSALS = (InvalidArgument, gotemplate.TemplateError, http2.Broken)


class Case(NamedTuple):
    parse: Callable[[Any], object]
    make: Callable[[int], Any]
    """Returns the input for a number of repetitions."""
    size: int = 200
    """The smaller number for CPU time."""


def repeated(template: str) -> Callable[[int], str]:
    """The parts between « and » are repeated, with `§` replaced by a counter."""

    def make(count: int) -> str:
        parts = template.replace("»", "«").split("«")
        for index in range(1, len(parts), 2):
            parts[index] = "".join(parts[index].replace("§", str(number)) for number in range(count))
        return "".join(parts)

    return make


def texts(name: str, parse: Callable[[str], object], *templates: str, size: int = 200) -> dict[str, Case]:
    return {f"{name} {index}": Case(parse, repeated(template), size) for index, template in enumerate(templates)}


def refusing_with_value_error(parse: Callable[[str], object]) -> Callable[[str], None]:
    def parse_or_refuse(text: str) -> None:
        with contextlib.suppress(ValueError):
            parse(text)

    return parse_or_refuse


def service(labels=None, **container) -> ServiceSpec:
    task = TaskSpec(container_spec=ContainerSpec(**{"image": "busybox"} | container))
    return ServiceSpec(name="web", labels=labels or {}, task_template=task)


def check_label(name: str, value: str) -> None:
    """Labels that others depend on are there, so that the parser of this one is reached."""
    companions = {
        "shoal.http": {"shoal.http.host": "a.example.com", "shoal.http.port": "80"},
        "shoal.backup": {"shoal.backup": "@daily", "shoal.backup.repository": "/r", "shoal.backup.secret": "s"},
        "shoal.schedule": {"shoal.schedule": "@daily"},
    }
    check_labels(service(companions.get(".".join(name.split(".")[:2]), {}) | {name: value}))


def check_label_names(text: str) -> None:
    labels = dict.fromkeys(text.split(","), "a")
    check_labels(service({"shoal.http.host": "a.example.com", "shoal.http.port": "80"} | labels))


def make_networks(count: int) -> tuple[SwarmNetwork, NetworkSpec]:
    """An existing network, and a request with as many named and automatic subnets."""
    existing = [IPAMPool(subnet=f"10.{index >> 8}.{index & 255}.0/24") for index in range(count)]
    named = [IPAMPool(subnet=f"11.{index >> 8}.{index & 255}.0/24") for index in range(count)]
    spec = NetworkSpec(name="new", ipam_options=IPAMOptions(configs=[*named, *[IPAMPool()] * count]))
    return SwarmNetwork(id="old", pools=existing), spec


def create_network(given: tuple[SwarmNetwork, NetworkSpec]) -> None:
    existing, spec = given
    view = SimpleNamespace(network_named=lambda name: None, all=lambda kind: [existing])
    networks.check_new(view, networks.network_spec(spec))
    allocated = allocate_network(SwarmNetwork(id="new", spec=spec), [existing], [])
    assert len({pool.subnet for pool in allocated.pools}) == len(spec.ipam_options.configs)


def label_cases() -> dict[str, Case]:
    """One test for each label. It tries all constructs, because each parser may have any of them."""
    values = ["«1»!", "«a»!", "« »!", "«a§,»", "«/a§,»", "«a.»!", "«1s»", "«10.0.0.1/32,»", "«a=1,»", "«a:»"]
    http = ["path", "host", "allow", "tls", "forward-auth", "basic-auth", "rate-limit", "redirect", "header.X-A"]
    names = {*label_names.NAMES, *(f"shoal.http.{option}" for option in http), "shoal.env.A", "shoal.publish.80"}

    def make(count: int) -> list[str]:
        return [repeated(value)(count) for value in values]

    def parse(name: str, inputs: list[str]) -> None:
        for value in inputs:
            with contextlib.suppress(InvalidArgument):
                check_label(name, value)

    return {f"label {name}": Case(partial(parse, name), make, 150) for name in sorted(names)}


def tar_header(name: str = "file", kind: bytes = tarfile.REGTYPE, content: bytes = b"") -> bytes:
    header = tarfile.TarInfo(name)
    header.type = kind
    header.size = len(content)
    return header.tobuf(tarfile.GNU_FORMAT) + content + bytes(-len(content) % 512)


def global_header(count: int, prefix: str) -> bytes:
    return tarfile.TarInfo.create_pax_global_header({f"{prefix}{number}": "" for number in range(count)})


def read_tar(archive: bytes) -> None:
    list(TarReader(io.BytesIO(archive)))


def frame(kind: int, body: bytes = b"", flags: int = 0, stream: int = 1) -> bytes:
    return len(body).to_bytes(3, "big") + struct.pack("!BBI", kind, flags, stream) + body


def receive_frames(data: bytes, piece_bytes: int = 1 << 30) -> None:
    frames = http2.Frames()
    frames.open(http2.request("/path", []))
    for start in range(0, len(data), piece_bytes):
        frames.receive(data[start : start + piece_bytes])


def encode_map(count: int) -> bytes:
    return protobuf.encode(Stat(xattrs={str(number): b"" for number in range(count)}))


def dns_query(questions: int, additional: int) -> bytes:
    """All names but the first are pointers to it."""
    header = struct.pack("!6H", 1, 0, questions + 1, 0, 0, additional)
    record = b"\xc0\x0c\0\1\0\1\0\0\0\5\0\4\x0a\0\0\1"
    return header + b"\3web\0\0\1\0\1" + b"\xc0\x0c\0\1\0\1" * questions + record * additional


def choose_mounts(host: HostConfig) -> None:
    mounts.plan_mounts(ContainerConfig(), host, lambda _: [], data_root=Path("/var/lib/shoal"))


def log_difference(value: str) -> None:
    list(specdiff.describe_differences(service(), service(dir=value)))


CASES = {
    "tar: members": Case(read_tar, lambda count: tar_header() * count, 50),
    "tar: long names": Case(read_tar, lambda count: tar_header("@", b"L", b"name") * count + tar_header(), 50),
    "tar: records": Case(read_tar, lambda count: tar_header("@", b"x", b"6 a=b\n" * count) + tar_header()),
    "tar: global records": Case(read_tar, lambda count: global_header(count * 4, "key") + tar_header() * count, 50),
    "tar: global attributes": Case(
        read_tar, lambda count: global_header(count, "SCHILY.xattr.") + tar_header() * count, 50
    ),
    "tar: global headers": Case(read_tar, lambda count: global_header(count, "key") + global_header(1, "k") * count),
    "http2: data": Case(receive_frames, lambda count: frame(0, b"data") * count),
    "http2: pings": Case(receive_frames, lambda count: frame(6, bytes(8), stream=0) * count),
    "http2: settings": Case(receive_frames, lambda count: frame(4, b"\0\4\0\0\0\1" * count, stream=0)),
    "http2: headers": Case(receive_frames, lambda count: frame(1, b"\x82" * count, flags=4)),
    "http2: continuations": Case(receive_frames, lambda count: frame(1) + frame(9, bytes(64)) * count, 1000),
    "http2: single bytes": Case(partial(receive_frames, piece_bytes=1), lambda count: frame(0, bytes(count))),
    "protobuf: fields": Case(partial(protobuf.decode, Packet), lambda count: b"\x08\1" * count),
    "protobuf: unknown fields": Case(partial(protobuf.decode, Packet), lambda count: b"\x78\1\x08\1" * count),
    "protobuf: messages": Case(partial(protobuf.decode, Packet), lambda count: b"\x12\2\x10\1" * count),
    "protobuf: a number": Case(partial(protobuf.decode, Packet), lambda count: b"\x08" + b"\xff" * count),
    "protobuf: a map": Case(
        partial(protobuf.decode, Stat),
        encode_map,
    ),
    "dns: questions": Case(responses.read, lambda count: dns_query(count, 0), 30),
    "dns: records": Case(responses.read, lambda count: dns_query(0, count), 30),
    "probe packet": Case(packets.reply, bytes),
    "stream frames": Case(
        lambda data: list(stdcopy.Deframer().receive_data(data)), lambda count: stdcopy.encode_frame(1, b"a") * count
    ),
    "mounts: binds": Case(choose_mounts, lambda count: HostConfig(binds=[f"/a:/{n}" for n in range(count)]), 30),
    "mounts: typed": Case(
        choose_mounts, lambda count: HostConfig(mounts=[Mount(type="tmpfs", target=f"/{n}") for n in range(count)]), 30
    ),
    "ports: overlapping ranges": Case(
        config._expand_ports, lambda count: [f"{n + 1}-{count + 1}" for n in range(count)], 100
    ),
    "ports: bindings of one port": Case(
        hostconfig.port_bindings, lambda count: {"80": [PortBinding(host_port="80")] * count}
    ),
    "cpuset: overlapping ranges": Case(
        lambda text: hostconfig.parse_cpuset(text, "cpus"), lambda count: ",".join([f"0-{count}"] * count)
    ),
    # Only the pattern grows, because the name is the host's.
    "image filter: stars": Case(lambda pattern: compile_glob(pattern)("a" * 12), lambda count: "*" * count + "!", 1),
    **texts("cron", partial(check_label, "shoal.schedule"), "«0-59,»0 * * * *", "«* »", "«1» * * * *", "*«/1» * * * *"),
    **texts("interval", partial(check_label, "shoal.schedule"), "@every «1s»", "@every «1»"),
    **texts("label names", check_label_names, "«shoal.x§,»", "«shoal.http.header.X-§,»a", "shoal.http.«a.»"),
    **texts("label families", check_label_names, "«shoal.http.route.r§.path,»a", "«shoal.env.A§,»a"),
    **label_cases(),
    "subnets of a network": Case(create_network, make_networks, 30),
    **texts(
        "template",
        partial(gotemplate.fill, data=gotemplate.Record(Name="web")),
        *("«{{.Name}}»", "«text »", "«{{»", "«{{/*»", "«{{/* */}}»", "« »{{- 1 -}}« »", "{{«.Name»}}", "{{«1»}}"),
        *("«{{if 1}}»«{{end}}»", "{{if 0}}«{{else if 0}}»{{end}}", "{{«(»1«)»}}", "{{1«|print»}}", "{{print« 1»}}"),
        *('{{"«\\n»"}}', '{{"«a»', '{{printf "«%d»"}}', "«{{$a§ := 1}}»«{{$a0}}»", '«{{define "§"}}{{end}}»'),
        size=100,
    ),
    **texts(
        "RUN --mount",
        lambda text: parse_mounts([text], "/", str),
        *("type=cache«,target=/a»", "type=cache,target=«/a»", 'type=cache,"target=«""»"', "type=tmpfs,size=«1»!"),
    ),
    **texts("bind", binds.parse_bind, "/a:«/b»", "«/a:»", "/a:/b:«ro,»"),
    **texts("duration", refusing_with_value_error(parse_duration), "«1»", "«1s»", "«1»s", "«1.»", "1.«1»"),
    **texts("time", refusing_with_value_error(parse_time), "«1»", "2020-01-01T00:00:00.«1»!"),
    **texts("image reference", reference.parse, "«a»!", "«a.»!", "«a/»!", "«a-»!", "a:«1»!"),
    **texts("image of a service", lambda text: validate.service_spec(service(image=text)), "«a»!", "«a.»!", "«a-»!"),
    **texts("constraint", lambda text: constraints.parse([text]), "«a»", "a==«a»!", "«==»", "a« »==b"),
    **texts("filters", filters.parse, '{"label":[«"a§",»"a"]}', "«[»«]»", '{«"a§":{"b":true},»"a":[]}'),
    **texts(
        "request body",
        lambda text: lenient.decode(text.encode(), ContainerConfig, []),
        *('{«"key§":1,»"a":1}', '{"labels":{«"§":null,»"a":"b"}}', '{"Env":[«null,»"a"]}'),
    ),
    **texts(
        "backup credentials",
        lambda text: backups.parse_credentials(text.encode()),
        *("«-----BEGIN A-----\n»", "«-----BEGIN A-----\n-----END A-----\n»", "«RESTIC_PASSWORD=a\n»"),
    ),
    **texts("backup location", backups.refuse_password, "s3:«a:1»", "s3:«a»", "s3:a:«1»"),
    **texts(
        "PEM", refusing_with_value_error(lambda text: pem.extract_blocks(text.encode(), "A")), "«-----BEGIN A-----\n»"
    ),
    **texts(
        "htpasswd",
        refusing_with_value_error(lambda text: httppolicy.read_users(text.encode())),
        "«# a\n»",
        "«a»",
        "a:«$»",
    ),
    **texts("passwd", lambda text: users.resolve("last", text, ""), "«a§:x:§:1::/:\n»last:x:1:1::/:", "«:»"),
    **texts("group", lambda text: users.resolve("0", "a:x:0:0::/:", text), "«g§:x:§:a\n»", "g:x:1:«b,»a"),
    **texts("resolv.conf", etcfiles.parse_resolv_conf, "«nameserver 10.0.0.1\n»", "search« a§»", "«options a§\n»"),
    **texts("access log", lambda text: logformat.parse_entry(text.encode()), "«a\t»", "«#22»"),
    **texts("registry challenge", parse_challenge, "Bearer «a»", 'Bearer «a="b",»', 'Bearer a="«b»'),
    **texts("Git address", git.parse, "https://«a.git»", "https://a/b.git#«a/»", "https://a/b.git?«&»"),
    **texts("logins in a text", logins.without_logins, "«a://»", "«s3:a:»", "«password»", '«exec: "»', "a://«a:»"),
    **texts("error description", descriptions.hide_quotation, "«: »", "«a; »", "«starting container failed: »"),
    **texts("audited change", log_difference, "«sftp:a:»", "«a://»", size=500),
}


def run(case: Case, given: object) -> None:
    with contextlib.suppress(*REFUSALS):
        case.parse(given)


def count_lines(case: Case, count: int) -> int:
    given = case.make(count)
    lines = 0

    def trace(_frame, _event, _argument):
        nonlocal lines
        lines += 1
        return trace

    earlier = sys.gettrace()
    sys.settrace(trace)
    try:
        run(case, given)
    finally:
        sys.settrace(earlier)
    return lines


def measure_cpu_s(case: Case, count: int) -> float:
    given = case.make(count)
    gc.disable()  # a collection costs as much as the whole test session has allocated
    try:
        start = time.thread_time()
        run(case, given)
        return time.thread_time() - start
    finally:
        gc.enable()


def find_excess(case: Case) -> str:
    """Describe how the cost grows faster than the input, or return "". No size is used twice, because of caches."""
    run(case, case.make(2))  # imports, and compiles patterns
    small_lines = count_lines(case, 8)
    large_lines = count_lines(case, 8 * FACTOR) if case.size > 1 else 0
    if large_lines > LINES_FACTOR_MAX * small_lines:
        return f"{small_lines} lines became {large_lines}"
    for extra in range(TRIES):  # a busy machine adds to CPU time too, by emptying the caches
        small_s = measure_cpu_s(case, case.size + extra)
        large_s = measure_cpu_s(case, case.size * FACTOR + extra)
        if large_s <= CPU_FACTOR_MAX * small_s + CPU_NOISE_S:
            return ""
    return f"{small_s:.4f} s became {large_s:.4f} s"


@pytest.mark.parametrize("name", CASES)
def test_time_grows_linearly(name):
    assert find_excess(CASES[name]) == ""


def test_quadratic_parsers_are_found():
    in_python = Case(lambda text: [first + second for first in text for second in text], repeated("«a»"))
    # At the default size, CPU_NOISE_S takes most of the margin, and a change in the CPU's speed can take the rest.
    in_one_line = Case(re.compile(r"\d+s").search, repeated("«1»"), size=1000)
    assert "lines became" in find_excess(in_python)
    assert "s became" in find_excess(in_one_line)


def test_ranges_of_ports_cannot_multiply_bindings_without_a_limit():
    everything = {f"1-65535/{protocol}": [PortBinding()] for protocol in ("tcp", "udp")}
    assert len(hostconfig.port_bindings(everything)) == 2 * 65535
    with pytest.raises(InvalidArgument, match="more than 393210 bindings"):
        hostconfig.port_bindings({"1-65535": [PortBinding()] * 7})
