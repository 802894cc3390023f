"""What others wrote in an image's configuration is refused where it comes in, or can be used: nothing in between."""

import contextlib
import json
from collections.abc import Callable, Iterator
from typing import Any

import msgspec
import pytest

from api.errors import InvalidArgument
from api.types.container import ContainerConfig, CreateBody
from tests.unit.images.archives import digest_of, two_layers
from worker.engine.containers.config.config import merge_config
from worker.engine.images.archive import Archive, Part
from worker.engine.images.config import Settings
from worker.engine.images.manifest import parse_manifest
from worker.engine.images.model import ImageConfig, parse_config, stored_config
from worker.engine.plugins.config import parse as parse_plugin

FIELDS = [field.encode_name for field in msgspec.structs.fields(Settings)]
VALUES = [5, -1, 1 << 70, 1.5, True, "x", "", [5], ["x"], [["x"]], {}, {"a": 5}, {"a": "b"}, {"1/tcp": {}}, [{}], None]


def with_config(**fields: Any) -> bytes:
    return json.dumps({"config": fields}).encode()


@pytest.mark.parametrize("field", FIELDS)
def test_any_value_of_any_field_is_refused_or_makes_a_container_that_can_be_written_down(field: str) -> None:
    usable = 0
    for value in VALUES:
        try:
            image = parse_config(with_config(**{field: value})).config or {}
            config = merge_config(CreateBody(image="x", cmd=["true"]), image)
        except InvalidArgument:
            continue
        stored = msgspec.msgpack.encode(config)
        assert msgspec.to_builtins(msgspec.msgpack.decode(stored, type=ContainerConfig)) == msgspec.to_builtins(config)
        usable += 1
    assert 0 < usable < len(VALUES)


@pytest.mark.parametrize("field", [field.encode_name for field in msgspec.structs.fields(ImageConfig)])
def test_image_config_fields_of_the_wrong_type_are_refused(field: str) -> None:
    with pytest.raises(InvalidArgument, match="invalid image configuration"):
        parse_config(json.dumps({field: 1.5}).encode())


def test_the_field_that_is_wrong_is_named() -> None:
    with pytest.raises(InvalidArgument, match=r"image configuration: config: Expected `str`, got `int`.*Labels"):
        parse_config(with_config(Labels={"a": 5}))


def test_a_configuration_is_read_as_docker_reads_it() -> None:
    """null is the empty value, a command may be one string, names count in any case; and a signal may be a number, as
    in a container that was made so and committed."""
    assert parse_config(with_config(StopSignal=15)).config == {"StopSignal": "15"}
    raw = with_config(Env=None, cmd="run", Entrypoint=["/init"], Labels={"a": None, "b": "c"}, Own={"x": 1})
    config = parse_config(raw).config
    assert config == {"Env": None, "Cmd": ["run"], "Entrypoint": ["/init"], "Labels": {"a": "", "b": "c"}}
    assert parse_config(b'{"history": [{"created": null}], "rootfs": null}').history is not None


def test_an_image_that_is_here_already_loses_only_what_is_wrong() -> None:
    raw = json.dumps({"config": {"Env": [5], "Labels": {"a": 5}, "User": "me"}, "Author": 5}).encode()
    config, left_out = stored_config(raw)
    assert (config.config, left_out) == ({"User": "me"}, ["Env", "Labels"])


def archive_of(raw: bytes) -> None:
    """Read the images of an archive with this manifest.json."""
    image = two_layers()
    content = {"manifest.json": raw, "c.json": image.config, "layer": b""}
    parts = {name: Part(digest_of(data), len(data)) for name, data in content.items()}
    blobs = {digest_of(data): data for data in content.values()}
    list(Archive(parts, {}, blobs.__getitem__).images())


PLUGIN = {
    "Entrypoint": ["/x"],
    "Interface": {"Types": ["docker.volumedriver/1.0"], "Socket": "x.sock"},
    "Linux": {"Capabilities": ["A"], "Devices": [{"Name": "d", "Path": "/dev/x", "Settable": ["path"]}]},
    "Mounts": [{"Name": "m", "Source": "/", "Destination": "/x", "Type": "bind", "Options": ["bind"]}],
    "Env": [{"Name": "A", "Value": "1", "Settable": ["value"]}],
    "Args": {"Name": "a", "Value": ["x"]},
    "User": {"UID": 1, "GID": 2},
    "Network": {"Type": "host"},
}
DOCUMENTS: dict[str, tuple[Any, Callable[[bytes], object]]] = {
    "configuration": (json.loads(two_layers().config), parse_config),
    "manifest": (json.loads(two_layers().manifest()), parse_manifest),
    "archive": ([{"Config": "c.json", "RepoTags": ["a:1"], "Layers": ["layer"], "Parent": "x"}], archive_of),
    "plugin": (PLUGIN, parse_plugin),
}


def with_everything_wrong(document: Any) -> Iterator[Any]:
    """The document with each of its parts replaced by each of the values."""
    yield from VALUES
    if isinstance(document, dict):
        for key, value in document.items():
            yield from ({**document, key: other} for other in with_everything_wrong(value))
    elif isinstance(document, list):
        for at, value in enumerate(document):
            yield from ([*document[:at], other, *document[at + 1 :]] for other in with_everything_wrong(value))


@pytest.mark.parametrize("kind", DOCUMENTS)
def test_a_wrong_value_in_any_field_causes_at_most_a_refusal(kind: str) -> None:
    document, read = DOCUMENTS[kind]
    read(json.dumps(document).encode())
    usable = 0
    for wrong in with_everything_wrong(document):
        with contextlib.suppress(InvalidArgument):
            read(json.dumps(wrong).encode())
            usable += 1
    assert usable


@pytest.mark.parametrize("kind", DOCUMENTS)
@pytest.mark.parametrize(
    "raw", [b"", b"null", b"\xff\xfe", b"9" * 5000, b"[" * 900 + b"]" * 900, b'{"config":' * 10**5]
)
def test_malformed_text_is_refused(kind: str, raw: bytes) -> None:
    with pytest.raises(InvalidArgument):
        DOCUMENTS[kind][1](raw)


@pytest.mark.parametrize("part", ["schemaVersion", "mediaType", "config", "layers", "manifests"])
@pytest.mark.parametrize("value", [1.5, "x", [5], {"digest": 5, "size": "5"}])
def test_a_manifest_with_another_type_anywhere_is_refused(part: str, value: Any) -> None:
    image = json.loads(two_layers().manifest())
    if (part, value) == ("mediaType", "x"):
        return  # a name that nobody knows is one
    with pytest.raises(InvalidArgument, match="manifest"):
        parse_manifest(json.dumps(image | {part: value}).encode())


def test_a_manifest_may_say_null_for_nothing() -> None:
    config = {"digest": digest_of(b"{}"), "size": 2, "annotations": None, "platform": None}
    assert parse_manifest(json.dumps({"schemaVersion": 2, "config": config, "layers": None}).encode()).layers == []
