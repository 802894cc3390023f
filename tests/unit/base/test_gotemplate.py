"""Go's templates. The expected texts are those of the docker CLI's `inspect --format`."""

import re
import time

import pytest
from hypothesis import given
from hypothesis import strategies as st

from base.gotemplate import Failed, Record, TemplateError, fill

DATA = Record(
    Name="web",
    State=Record(Running=True, Pid=7),
    Config=Record(Labels={"tier": "front", "a.b": "x"}, Cmd=["sh", "-c", "trüe"], Env=[]),
)


@pytest.mark.parametrize(
    ("template", "text"),
    [
        ("a  {{- .Name -}}  b", "awebb"),
        ("{{if and .State.Running (eq .State.Pid 7)}}r{{end}}", "r"),
        ('{{if or "" 0 false}}r{{else if false}}e{{else}}none{{end}}', "none"),
        ('{{or "" 0 "x"}} {{and 1 "" 2}}', "x "),
        ("{{range $i, $c := .Config.Cmd}}{{if $i}}, {{end}}{{$c}}{{end}}", "sh, -c, trüe"),
        ("{{range $k, $v := .Config.Labels}}{{$k}}={{$v}},{{end}}", "a.b=x,tier=front,"),
        ("{{range .Config.Env}}x{{else}}empty{{end}}", "empty"),
        ('{{range .Config.Cmd}}{{if eq . "-c"}}{{continue}}{{end}}{{.}}{{end}}', "shtrüe"),
        ('{{range .Config.Cmd}}{{if eq . "-c"}}{{break}}{{end}}{{.}}{{end}}', "sh"),
        ("{{range 3}}{{.}}{{end}}{{range $i := 2}}{{$i}}{{end}}", "01201"),
        ("{{with .Config.Env}}x{{else with .Name}}{{.}}{{else}}z{{end}}", "web"),
        ("{{range .Config.Cmd}}{{$.Name}}{{end}}", "webwebweb"),
        ('{{$x := "a"}}{{range .Config.Cmd}}{{$x = .}}{{end}}{{$x}}', "trüe"),
        ('{{index .Config.Labels "a.b"}}{{index .Config.Labels "no"}}|{{index .Config.Cmd 1}}', "x|-c"),
        ('{{len .Config.Cmd}} {{len .Config.Labels}} {{len "trüe"}}', "3 2 5"),
        ("{{slice .Name 1}} {{slice .Name 1 2}} {{slice .Config.Cmd 1}}", "eb e [-c trüe]"),
        ('{{print 1 2 "a" 3 4 nil true}}|{{println 1 "a"}}|', "1 2a3 4 <nil> true|1 a\n|"),
        ('{{printf "%s %d %v %q %x %X %t %%" "a" 1 "v" "q\\"" "hex" 255 true}}', 'a 1 v "q\\"" 686578 FF true %'),
        ('{{printf "%5d|%-5d|%05d|%+d|%.2s|%5s|%-5s|" 3 4 5 6 "abc" "x" "y"}}', "    3|4    |00005|+6|ab|    x|y    |"),
        ('{{printf "%05s|%.3d|% d|%x" "ab" 7 5 "é"}}', "000ab|007| 5|c3a9"),
        ('{{printf "%#v %#x %o %b %c" "a" 255 8 5 65}}', '"a" 0xff 10 101 A'),
        ('{{printf "%d" "a"}} {{printf "%s"}} {{printf "a" 1}}', "%!d(string=a) %!s(MISSING) a%!(EXTRA int=1)"),
        ('{{printf "%v %q" .Config.Labels .Config.Cmd}}', 'map[a.b:x tier:front] ["sh" "-c" "trüe"]'),
        ("{{html \"<a href='x'>&\"}}", "&lt;a href=&#39;x&#39;&gt;&amp;"),
        ("{{js \"it's <b>=\\n\"}}", r"it\'s \u003Cb\u003E\u003D\u000A"),
        ('{{urlquery "a b&c/ü~-_.*"}}', "a+b%26c%2F%C3%BC~-_.%2A"),
        ('{{eq "a" "b" "a"}} {{ne 1 2}} {{lt 1 2}}', "true true true"),
        ('{{le "a" "a"}} {{gt 2 1}} {{ge 1 2}}', "true true false"),
        ('{{"\\t\\u00e9\\x41\\101"}}{{`raw \\n`}}', "\téAAraw \\n"),
        ("{{0x10}} {{010}} {{0b11}} {{1_000}} {{-5}}", "16 8 3 1000 -5"),
        ('{{.Name | printf "%s-%s" "x" | len}}', "5"),
        ('{{define "x"}}<{{.}}>{{end}}{{template "x" .Name}}{{template "x"}}', "<web><<no value>>"),
        ('{{block "y" .Name}}({{.}}){{end}}', "(web)"),
        ('{{- /* a "}} */ -}}  x}} {', "x}} {"),
        ('{{range .Config.Cmd}}{{template "r" .}}{{end}}{{define "r"}}{{$x := .}}{{$x}}{{end}}', "sh-ctrüe"),
    ],
)  # fmt: skip
def test_templates_render_the_expected_text(template: str, text: str) -> None:
    assert fill(template, DATA) == text


@pytest.mark.parametrize(
    ("template", "action", "reason"),
    [
        ("ab {{if true}}", "if true", "missing {{end}}"),
        ("{{end}}", "end", "unexpected end"),
        ("{{if true}}a{{else}}b{{else}}c{{end}}", "else", "expected {{end}}"),
        ("{{if true}}{{$y := 1}}{{end}}{{$y}}", "$y", "undefined variable"),
        ("{{if false}}{{nosuch 1}}{{end}}", "nosuch 1", "function not defined"),
        ("{{$a, $b := .Name}}", "$a, $b := .Name", "undefined variable"),
        ("{{.Nosuch}}", ".Nosuch", "only Name, State, Config"),
        ("{{.Config.Labels.nosuch}}", ".Config.Labels.nosuch", "no such entry"),
        ("{{.Name.x}}", ".Name.x", "a string has no fields"),
        ("{{.Name 1}}", ".Name 1", "only functions take arguments"),
        ("{{len}}", "len", "wrong number of arguments"),
        ("{{len 3}}", "len 3", "have a length"),
        ("{{index .Config.Cmd 9}}", "index .Config.Cmd 9", "out of range"),
        ('{{eq 1 "1"}}', 'eq 1 "1"', "incompatible types"),
        ("{{lt true false}}", "lt true false", "can be ordered"),
        ("{{range .Name}}{{end}}", "range .Name", "range needs"),
        ("{{break}}", "break", "outside of range"),
        ('{{template "no"}}', 'template "no"', "no such template"),
        ('{{"a""b"}}', '"a""b"', "space is missing"),
        ('{{"\\q"}}', '"\\q"', "unknown escape"),
        ("{{1.5}}", "1.5", "not a whole number"),
        ("{{(len .Name}}", "(len .Name", "closing parenthesis"),
        ("{{/* x }}", "/", "unclosed comment"),
        ("{{nil}}", "nil", "nil"),
    ],
)
def test_errors_name_the_action(template: str, action: str, reason: str) -> None:
    with pytest.raises(TemplateError) as caught:
        fill(template, DATA)
    assert caught.value.action == action
    assert template.startswith("{{" + action, caught.value.start) or "/*" in template
    assert reason in caught.value.reason


def test_functions_of_ones_own_fail_with_their_reason() -> None:
    def refuse(name: str) -> str:
        raise Failed("not today")

    with pytest.raises(TemplateError, match="not today"):
        fill('{{ask "x"}}', DATA, {"ask": refuse})
    assert fill('{{ask "x" | len}}', DATA, {"ask": str.upper}) == "1"


@pytest.mark.parametrize(
    "template",
    [
        "{{range 9999999999}}{{end}}",
        "{{range 1000}}{{range 1000}}{{range 1000}}{{end}}{{end}}{{end}}",
        '{{$x := "xxxxxxxxxx"}}{{range 99}}{{$x = print $x $x}}{{end}}',
        '{{define "r"}}{{template "r" .}}{{template "r" .}}{{end}}{{template "r" 1}}',
        '{{printf "%999999999d" 1}}',
        "{{if 1}}" * 100_000,
        "{{if 0}}{{else if 0}}" + "{{else if 0}}" * 100_000 + "{{end}}",
        "{{" + "(" * 100_000,
        "{{len" + " (len" * 5_000 + "}}",
        "{{$a := 1}}" * 70_000,
        '{{$a := printf "%9999d" 1}}' + "{{len $a}}" * 90_000,
        "{{0x" + "f" * 900_000 + "}}",
    ],
)
def test_endless_and_large_templates_end_soon(template: str) -> None:
    began = time.process_time()
    with pytest.raises(TemplateError):
        fill(template, DATA)
    assert time.process_time() - began < 3


_PARTS = re.findall(
    r"\S+", '{{ }} {{if .Name}} {{end}} {{else}} {{range .Config.Cmd}} - -}} " ` . $x := | ( ) len 1 /* */ %d'
)


@given(st.lists(st.sampled_from(_PARTS), max_size=12).map(" ".join))
def test_any_text_is_filled_in_or_refused(template: str) -> None:
    try:
        text = fill(template, DATA)
    except TemplateError:
        assert "{{" in template
    else:
        assert "{{" in template or text == template
