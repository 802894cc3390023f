"""How clients write platforms, and what is no platform."""

import pytest

from api.errors import InvalidArgument
from worker.engine.images.platforms import HOST, choose_best, choose_for_host, parse_platform


@pytest.mark.parametrize(
    ("text", "meant"),
    [
        ("linux", str(HOST)),
        ("amd64", "linux/amd64"),
        ("x86-64", "linux/amd64"),
        ("Linux/X86_64", "linux/amd64"),
        ("linux/arm64/v8", "linux/arm64/v8"),
        ("linux/arm/7", "linux/arm/v7"),
        ("armhf", "linux/arm/v7"),
        ("linux/armel", "linux/arm/v6"),
        ("macos/arm64", "darwin/arm64"),
        ("any/thing", "any/thing"),
    ],
)
def test_platform_names_are_parsed(text: str, meant: str) -> None:
    assert str(parse_platform(text)) == meant


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("foo", '"foo": unknown operating system or architecture'),
        ("a b", '"a b" is an invalid component of "a b"'),
        ("linux/", '"" is an invalid component of "linux/"'),
        ("linux/arm/v7/x", '"linux/arm/v7/x": cannot parse platform specifier'),
    ],
)
def test_invalid_platforms_are_refused(text: str, why: str) -> None:
    with pytest.raises(InvalidArgument) as refused:
        parse_platform(text)
    assert refused.value.message.startswith(why)
    assert refused.value.message.endswith(": invalid argument")


@pytest.mark.parametrize(
    ("wanted", "offered", "best"),
    [
        ("linux/amd64", "linux/386 linux/arm64", "linux/386"),
        ("linux/amd64", "linux/386 linux/amd64/v3 linux/amd64", "linux/amd64"),
        ("linux/amd64/v3", "linux/386 linux/amd64 linux/amd64/v2 linux/amd64/v4", "linux/amd64/v2"),
        ("linux/arm64", "linux/arm/v6 linux/arm/v7", "linux/arm/v7"),
        ("linux/arm64", "linux/arm/v7 linux/arm64/v8", "linux/arm64/v8"),
        ("linux/arm/v6", "linux/arm/v7 linux/arm64", None),
        ("linux/386", "linux/amd64", None),
    ],
)
def test_the_best_compatible_platform_is_chosen(wanted: str, offered: str, best: str | None) -> None:
    ranks = {text: parse_platform(wanted).rank(parse_platform(text)) for text in offered.split()}
    runs = {text: rank for text, rank in ranks.items() if rank is not None}
    assert min(runs, key=runs.__getitem__, default=None) == best


def test_platforms_are_normalized_as_in_image_indexes() -> None:
    written = {"linux/arm64/v8": "linux/arm64", "linux/arm": "linux/arm/v7", "linux/arm/v6": "linux/arm/v6",
               "linux/amd64/v1": "linux/amd64", "linux/amd64/v2": "linux/amd64/v2"}  # fmt: skip
    assert {text: str(parse_platform(text).usual) for text in written} == written


def test_the_image_for_this_host() -> None:
    others = {"linux/s390x": "first", "linux/mips64le": "second"}
    assert choose_for_host(others) == "first"
    assert choose_for_host({**others, str(HOST): "own"}) == "own"
    assert choose_best(others, parse_platform("linux/mips64le")) == "second"
    assert choose_best(others, HOST) is None
