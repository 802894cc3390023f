"""Placeholders of services, secrets and configs."""

import time
from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from api.errors import InvalidArgument
from api.rules.specs.templates import expand, expand_container, make_context
from api.types.swarm import ContainerSpec, Driver, Mount, VolumeOptions

KNOWN = make_context(
    service_id="s1", service_name="web", labels={"tier": "front", "com.example.x": "dotted"}, node_id="n1",
    hostname="host", architecture="x86_64", os="linux", task_id="t1", task_name="web.2.t1", slot=2,
)  # fmt: skip
FUNCTIONS = {"env": {"A": "1"}.__getitem__, "config": lambda name: f"<{name}>"}


@pytest.mark.parametrize(
    ("text", "found"),
    [
        ("plain", "plain"),
        ("{{.Service.Name}}-{{ .Task.Slot }}", "web-2"),
        ("{{.Service.ID}} {{.Node.ID}} {{.Node.Hostname}} {{.Task.ID}} {{.Task.Name}}", "s1 n1 host t1 web.2.t1"),
        ("{{.Node.Platform.OS}}/{{.Node.Platform.Architecture}}", "linux/x86_64"),
        ('{{.Service.Labels.tier}} {{index .Service.Labels "com.example.x"}}', "front dotted"),
        ("a \n {{- .Task.Slot -}} \n b", "a2b"),
        ("a{{/* nothing */}}b", "ab"),
        ('{{ env "A" }}{{config `a}}"b`}}', '1<a}}"b>'),
        ("} }} {", "} }} {"),
        ('{{ if eq .Task.Slot "2" }}second{{ else }}other{{ end }}', "second"),
        (
            "{{ range $name, $value := .Service.Labels }}{{ $name }}={{ $value }};{{ end }}",
            "com.example.x=dotted;tier=front;",
        ),
        ('{{ with index .Service.Labels "none" }}{{ . }}{{ else }}without{{ end }}', "without"),
        ('{{ join "-" .Service.Name .Task.Slot }} {{ printf "%03s" .Task.Slot }}', "web-2 002"),
    ],
)
def test_template_placeholders_are_expanded(text: str, found: str) -> None:
    assert expand(text, KNOWN, "env X", FUNCTIONS) == found


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("{{.Task.Slot", "unclosed"),
        ('{{ env "A }}', "unclosed"),
        ("{{.Service.Labels.none}}", "no such entry"),
        ("{{.Service.Replicas}}", "only ID, Name, Labels"),
        ("{{ if eq .Task.Slot 2 }}x{{ end }}", "{{if eq .Task.Slot 2}} cannot be expanded: incompatible types"),
        ('{{ secret "A" }}', "function not defined"),
        ("{{ join 1 }}", "join needs strings"),
        ('{{ env "B" }}', "no env of that name"),
        ("{{}}", "a value is missing"),
    ],
)
def test_unsupported_placeholders_are_refused_by_name(text: str, words: str) -> None:
    with pytest.raises(InvalidArgument, match="env X: ") as caught:
        expand(text, KNOWN, "env X", FUNCTIONS)
    assert words in caught.value.message


def test_template_errors_do_not_reveal_hidden_text() -> None:
    for text in (
        'x{{ "hunter2" 1 }}',
        '{{ env "hunter2" }}',
        "{{.Service.Labels.hunter2}}",
        "{{hunter2",
        "{{$hunter2}}",
    ):
        with pytest.raises(InvalidArgument) as caught:
            expand(text, KNOWN, "secret s", FUNCTIONS, hidden=True)
        assert "secret s" in caught.value.message
        assert "hunter2" not in caught.value.message


def test_oversized_template_output_is_refused() -> None:
    with pytest.raises(InvalidArgument, match="larger than"):
        expand('{{config "x"}}' * 100, KNOWN, "config c", {"config": lambda name: "x" * 200_000})


def test_the_service_fields_in_which_templates_are_expanded() -> None:
    volume = VolumeOptions(labels={"of": "{{.Task.ID}}"}, driver_config=Driver(options={"o": "{{.Node.ID}}"}))
    mount = Mount(source="{{.Service.Name}}-{{.Task.Slot}}", target="/{{.Task.Slot}}", volume_options=volume)
    spec = ContainerSpec(image="x", env=["A={{.Task.Slot}}", "B"], hostname="{{.Service.Name}}", mounts=[mount])
    found = expand_container(spec, KNOWN)
    assert (found.env, found.hostname) == (["A=2", "B"], "web")
    (there,) = found.mounts
    assert (there.source, there.target) == ("web-2", "/2")
    assert there.volume_options == VolumeOptions(labels={"of": "t1"}, driver_config=Driver(options={"o": "n1"}))
    with pytest.raises(InvalidArgument, match=r"ContainerSpec.Env A: {{.No}}"):
        expand_container(ContainerSpec(env=["A={{.No}}"]), KNOWN)


def test_a_global_task_has_its_node_for_a_slot() -> None:
    assert expand("{{.Task.Slot}}", make_context(labels={}, node_id="n1"), "env X") == "n1"


@given(st.text(alphabet='{}"`-. \\aI/*\n'))
def test_any_text_is_filled_in_or_refused(text: str) -> None:
    try:
        found = expand(text, KNOWN, "env X")
    except InvalidArgument:
        assert "{{" in text
    else:
        assert "{{" in text or found == text


@pytest.mark.parametrize("text", ["{{" * 400_000, " " * 900_000 + "{{- .Task.Slot }}", '{{"' * 300_000])
def test_large_templates_are_expanded_quickly(text: str) -> None:
    began = time.process_time()
    with suppress(InvalidArgument):
        expand(text, KNOWN, "config x")
    assert time.process_time() - began < 2
