"""What the page's scripts decide, without a browser: the terminal's screen, and what is known of a swarm."""

import json
import subprocess
from typing import Any

import pytest

from api.wire.loglines import visible_text
from daemon.ui.server import FILES
from lab.paths import TOOLS


def run(module: str, script: str) -> Any:
    """The value that `script` returns; `it` is the module, and `Model` that of model.js."""
    text = f"import * as it from {json.dumps((FILES / module).as_uri())};"
    text += f"import {{ Model }} from {json.dumps((FILES / 'model.js').as_uri())};"
    text += f"console.log(JSON.stringify((() => {{ {script} }})() ?? null));"
    argv = [str(TOOLS / "node/bin/node"), "--no-warnings", "--input-type=module", "-e", text]
    return json.loads(subprocess.run(argv, capture_output=True, text=True, check=True, timeout=30).stdout)


def shown(text: str, columns: int = 10, rows: int = 3) -> dict[str, Any]:
    """A terminal after a program's output, which comes in two pieces."""
    whole, by_letters = run(
        "screen.js",
        f"""const text = {json.dumps(text)};
        const [all, cut] = [new it.Screen({columns}, {rows}), new it.Screen({columns}, {rows})];
        all.write(text);
        for (const each of text) cut.write(each);
        const seen = (screen) => ({{
            lines: [...screen.history, ...screen.lines].map((line) => line.map(([each]) => each).join("").trimEnd()),
            cursor: [screen.x, screen.y], answers: screen.answers, keys: screen.keys, first: screen.lines[0][0][1],
        }});
        return [seen(all), seen(cut)];""",
    )
    assert whole == by_letters
    return dict(whole)


@pytest.mark.parametrize(
    ("text", "lines", "cursor"),
    [
        ("ab\r\ncd", ["ab", "cd", ""], [2, 1]),
        ("abc\b\bX", ["aXc", "", ""], [2, 0]),
        ("1\r\n2\r\n3\r\n4", ["1", "2", "3", "4"], [1, 2]),  # the first is history
        ("0123456789ab", ["0123456789", "ab", ""], [2, 1]),
        ("abc\r\x1b[K", ["", "", ""], [0, 0]),
        ("abc\x1b[2;3Hx\x1b[1;1HY", ["Ybc", "  x", ""], [1, 0]),
        ("a\r\nb\x1b[2J\x1b[Hc", ["c", "", ""], [1, 0]),
        ("abcd\x1b[1;2H\x1b[2P", ["ad", "", ""], [1, 0]),
        ("abcd\x1b[1;2H\x1b[2@", ["a  bcd", "", ""], [1, 0]),
        ("a\r\nb\r\nc\x1b[1;1H\x1b[L", ["", "a", "b"], [0, 0]),
        ("under\x1b[?1049hover\x1b[?1049l", ["under", "", ""], [5, 0]),
        ("\x1b]0;a title\x07x", ["x", "", ""], [1, 0]),
        ("\x1b[4:3mx\x1b[>4;2m\x1b[2 qy", ["xy", "", ""], [2, 0]),
        ("\x1bP+q544e\x1b\\x\x1b#8\x1b%Gy", ["xy", "", ""], [2, 0]),
        ("\x1b]8;;" + "u" * 300 + "\x1b\\x", ["x", "", ""], [1, 0]),
        ("\x1b[12\x18x\x1b[" + "1" * 300 + "Cy", ["xy", "", ""], [2, 0]),
        ("ab\x1b[\r1Cx", ["ax", "", ""], [2, 0]),  # a control within a sequence takes effect
        ("\x1b(Bx\x1b[999;999H", ["x", "", ""], [9, 2]),
    ],
)
def test_the_terminal_renders_program_output(text: str, lines: list[str], cursor: list[int]) -> None:
    found = shown(text)
    assert (found["lines"], found["cursor"]) == (lines, cursor)


def test_the_terminal_has_colors_and_answers_queries() -> None:
    found = shown("\x1b[1;31mx\x1b[0m\x1b[6n\x1b[?1h")
    assert (found["first"], found["answers"], found["keys"]) == ("bold ink1", ["\x1b[1;2R"], "O")


def problems(*messages: dict[str, Any]) -> Any:
    """What a person is told."""
    return run(
        "model.js",
        f"""const model = new it.Model();
        for (const message of {json.dumps(messages)}) model.take(message);
        return model.troubles().map(({{ tone, text, why }}) => [tone, text, why ?? ""]);""",
    )


NODES = [{"ID": "n1", "Name": "m1", "State": "ready"}, {"ID": "n2", "Name": "w1", "State": "ready"}]
BEGIN = {"Begins": True, "Leader": "n1", "Nodes": NODES, "Services": [{"ID": "s", "Name": "web", "Replicas": 2}]}
RUNNING = [["t1", "s", "n1", 1, "running", "running", 1000, ""], ["t2", "s", "n2", 2, "running", "running", 1000, ""]]


def test_a_healthy_swarm_shows_no_problem() -> None:
    assert problems(BEGIN, {"Tasks": RUNNING}, {"Whole": True}) == []


def test_problems_from_managers_come_before_those_derived_from_tasks() -> None:
    starts = {"Tasks": [RUNNING[0], ["t2", "s", "n2", 2, "preparing", "running", 1115, "its image is being pulled"]]}
    on_its_way = ["busy", "web: 1 of 2 tasks running", "its image is being pulled"]
    assert problems(BEGIN, starts, {"Whole": True}) == [on_its_way]
    down = {"About": "nodes", "Kind": "node", "ID": "n2", "What": "Node w1 is down", "Why": "heartbeat failure"}
    told = ["bad", "Node w1 is down", "heartbeat failure"]
    assert problems(BEGIN, starts, {"Troubles": [down]}) == [told, on_its_way]
    fails = {"About": "tasks", "Kind": "service", "ID": "s", "What": "web exits with 3 after 1 s, 14 times in 20 min"}
    assert problems(BEGIN, starts, {"Troubles": [fails]}) == [["bad", fails["What"], ""]], "each service is told once"
    assert problems(BEGIN, starts, {"Troubles": [down]}, {"Troubles": []}) == [on_its_way]


@pytest.mark.parametrize(
    ("state", "told"),
    [
        ("updating", ["busy", "web: updating, 1 of 2 tasks done", ""]),
        ("rollback_started", ["busy", "web: rolling back, 1 of 2 tasks done", ""]),
    ],
)
def test_an_update_reports_its_progress(state: str, told: list[str]) -> None:
    web = {"ID": "s", "Name": "web", "Replicas": 2, "UpdateState": state, "UpdateMessage": "a task failed"}
    begin = BEGIN | {"Services": [web | {"UpdateDone": 1, "UpdateOf": 2}]}
    assert problems(begin, {"Tasks": RUNNING}, {"Whole": True}) == [told]


@pytest.mark.parametrize(
    ("service", "states", "words"),
    [
        ({"Mode": "replicated-job", "Scheduled": True, "RunState": "completed"}, "ccc", "Last run completed"),
        ({"Mode": "replicated-job", "Scheduled": True, "RunState": "running"}, "ccr", "1 of 1 tasks running"),
        ({"Scheduled": True, "RunState": "none"}, "", "Waiting for its schedule"),
        ({"Mode": "replicated-job", "RunState": "failed"}, "", "Failed"),
        ({"RunState": "completed", "RunCompleted": 2}, "cc", "Completed"),
        ({"RunState": "running", "RunCompleted": 1}, "cr", "1 of 1 tasks running, 1 completed"),
    ],
)
def test_finished_tasks_are_not_missing(service: dict[str, Any], states: str, words: str) -> None:
    names = {"c": "complete", "r": "running"}
    tasks = [[f"t{at}", "s", "n1", at, names[state], "running", 1, ""] for at, state in enumerate(states)]
    begin = BEGIN | {"Services": [{"ID": "s", "Name": "job", "Replicas": 2} | service], "Tasks": tasks}
    script = f"""const model = new it.Model();
        model.take({json.dumps(begin)});
        return [model.standing(model.services.get("s")).words, model.troubles()];"""
    assert run("model.js", script) == [words, []]


def test_the_test_container_of_doctor_is_no_event() -> None:
    def event(name: str) -> dict[str, Any]:
        return {"Type": "container", "Action": "start", "Actor": {"ID": "c", "Attributes": {"name": name}}, "time": 1}

    messages = [{"Event": event("web")}, {"Past": [event("shoal-selftest-1a"), event("db"), event("web")]}]
    script = f"""const model = new it.Model();
        for (const message of {json.dumps(messages)}) model.take(message);
        return model.log.events.map((each) => each.text);"""
    assert run("model.js", script) == ["container web: start", "container db: start"]


def test_a_chart_has_a_gap_where_nothing_was_measured() -> None:
    assert run("rates.js", "return it.outline([0, 1, null, 1], 1);") == "M0.0 59.0H150.0V3.0H300.0M450.0 3.0H600.0"


def test_a_crash_loop_is_folded() -> None:
    entries = [{"Kind": "task", "ID": "s", "Reason": "r", "Time": at} for at in range(6)] + [{"Kind": "event"}]
    assert run("timeline.js", f"return it.folded({json.dumps(entries)});") == [entries[0], 4, *entries[5:]]


def test_a_filter_finds_nodes_by_their_services() -> None:
    found = run(
        "model.js",
        f"""const model = new it.Model();
        for (const message of {json.dumps([BEGIN, {"Tasks": RUNNING[:1]}, {"Whole": True}])}) model.take(message);
        return ["web", "w1", "m1", "other"].map((words) =>
            [...model.nodes.values()].filter((node) => model.isNamed(node, words)).map((node) => node.Name));""",
    )
    assert found == [["m1"], ["w1"], ["m1"], []]


def test_a_published_port_is_a_link_to_a_node_that_answers() -> None:
    nodes = [NODES[0] | {"Addr": "10.0.0.1"}, NODES[1] | {"Addr": "fd00::2"}]
    found = run(
        "model.js",
        f"""const model = new it.Model();
        for (const message of {json.dumps([BEGIN | {"Nodes": nodes}, {"Tasks": RUNNING[1:]}])}) model.take(message);
        return [[8080, 80, "tcp", "ingress"], [8081, 80, "tcp", "host"], [53, 53, "udp", "ingress"]]
            .map((port) => model.addressOf(model.services.get("s"), port));""",
    )
    assert found == ["http://10.0.0.1:8080/", "http://[fd00::2]:8081/", None]


def test_spec_differences_are_shown_with_units() -> None:
    before = {"UpdateConfig": {"Delay": 0}, "Resources": {"MemoryBytes": 50_000_000}, "Image": "a"}
    now = {
        "UpdateConfig": {"Delay": 90 * 10**9},
        "Resources": {"MemoryBytes": 64_000_000, "NanoCPUs": 5 * 10**8},
        "Image": "a",
    }
    assert run("specdiff.js", f"return it.differences({json.dumps(before)}, {json.dumps(now)});") == [
        ["UpdateConfig.Delay", "0", "1m30s"],
        ["Resources.MemoryBytes", "50 MB", "64 MB"],
        ["Resources.NanoCPUs", "–", "0.5 CPUs"],
    ]


def test_a_reused_tag_differs_by_its_digest() -> None:
    def compare(*images: str) -> Any:
        return run("specdiff.js", f"return it.differences(...{json.dumps([{'Image': each} for each in images])});")

    old, new = (f"@sha256:{digit * 64}" for digit in "ab")
    assert compare(f"web:1{old}", f"web:1{new}") == [["Image", f"web:1@{'a' * 12}", f"web:1@{'b' * 12}"]]
    assert compare(f"web:1{old}", f"web:2{new}") == [["Image", "web:1", "web:2"]]
    assert compare(f"web:1{old}", f"web:1{old}") == []


def test_frames_of_logs_are_put_together() -> None:
    assert run(
        "logtext.js",
        """const data = new Uint8Array([1, 0, 0, 0, 0, 0, 0, 2, 104, 105, 2, 0, 0, 0, 0, 0, 0, 1, 33]);
        const frames = new it.Frames();
        return [...data].flatMap((each) => frames.take(new Uint8Array([each])))
            .map(([stream, bytes]) => [stream, new TextDecoder().decode(bytes)]);""",
    ) == [[1, "hi"], [2, "!"]]


def test_an_entry_of_a_log_begins_with_its_time() -> None:
    entries = ["1970-01-01T00:00:01.000250000Z hello  you", "no time"]
    assert run("logtext.js", f"return {json.dumps(entries)}.map((each) => Object.values(it.stamped(each)));") == [
        ["1970-01-01T00:00:01.000250000Z", 1000.25, "hello  you"],
        ["", 0, "no time"],
    ]


def test_the_parts_of_a_line_are_joined_within_a_character() -> None:
    script = """const joiner = new it.Joiner();
        const parts = [[1, [97, 0xc3]], [2, [120, 10]], [1, [0xbc, 10]], [1, [122]]];
        const lines = parts.flatMap(([stream, bytes], time) =>
            joiner.take(stream, { time, text: joiner.decode(stream, new Uint8Array(bytes)) }));
        return [...lines, ...joiner.rest()].map(Object.values);"""
    assert run("logtext.js", script) == [[1, "x\n"], [0, "aü\n"], [3, "z"]]


def test_the_page_and_the_nodes_see_the_same_text() -> None:
    texts = {
        "\x1b[1;31mERROR\x1b[0m disk full\r": "ERROR disk full",
        "\r10%\r\x1b[K\r50%\r100% done\r\n": "10% 50% 100% done",
        "\x1b(B\x1b[mreset\x1b7": "reset",
        "\x1b]8;;http://a.test\x1b\\link\x1b]8;;\x07": "link",
        "a\tb\x00\x9b [31m é\x1b": "a\tb [31m é",
    }
    assert list(map(visible_text, texts)) == list(texts.values())
    assert run("logtext.js", f"return {json.dumps(list(texts))}.map(it.visibleText);") == list(texts.values())


def test_a_snapshot_has_the_command_that_restores_it() -> None:
    command = run("volumes.js", 'return it.restoreCommand("shop_db.2", "4f2a9c1e");')
    assert command == "shoal volume restore shop_db --slot 2 --snapshot 4f2a9c1e --replace"


def test_a_form_becomes_a_service_and_a_container() -> None:
    values = {
        "name": "web", "image": "busybox", "replicas": "2", "network": "app", "published": "8080:80, 53/udp",
        "command": """sh -c "echo 'a b'" c\\ d 'e "f"'""", "environment": "A=1\n\nB=x y\n",
        "volumes": "data:/data\n/srv:/srv:ro",
    }  # fmt: skip
    service, container = run(
        "specs.js", f"const values = {json.dumps(values)}; return [it.serviceOf(values), it.containerOf(values)];"
    )
    spec = service["TaskTemplate"]["ContainerSpec"]
    assert spec["Args"] == container["Cmd"] == ["sh", "-c", "echo 'a b'", "c d", 'e "f"']
    assert spec["Env"] == container["Env"] == ["A=1", "B=x y"]
    assert [tuple(mount.values()) for mount in spec["Mounts"]] == [
        ("volume", "data", "/data", False),
        ("bind", "/srv", "/srv", True),
    ]
    assert [tuple(port.values())[:3] for port in service["EndpointSpec"]["Ports"]] == [
        (8080, 80, "tcp"),
        (0, 53, "udp"),
    ]
    assert container["HostConfig"]["PortBindings"] == {"80/tcp": [{"HostPort": "8080"}], "53/udp": [{"HostPort": ""}]}
    assert service["Mode"] == {"Replicated": {"Replicas": 2}}


@pytest.mark.parametrize(
    ("call", "why"), [("ports('a:b')", "Invalid port a:b"), ("mounts('data')", "Invalid mount data")]
)
def test_invalid_form_input_is_named(call: str, why: str) -> None:
    assert why in run("specs.js", f"try {{ it.{call}; }} catch (error) {{ return error.message; }}")


def test_a_run_has_the_result_of_its_last_tasks() -> None:
    tasks = [
        {
            "JobIteration": {"Index": number},
            "NodeID": "n1",
            "Slot": 1,
            "CreatedAt": f"2026-01-01T00:0{minute}:00Z",
            "Status": {"State": state, "Timestamp": f"2026-01-01T00:0{minute}:05Z"},
        }
        for minute, (number, state) in enumerate(
            [(1, "failed"), (1, "complete"), (2, "shutdown"), (3, "failed"), (4, "running")]
        )
    ]
    results = run("runs.js", f"return it.runsOf({json.dumps(tasks)}).map((run) => run.result);")
    assert results == ["running", "failed", "stopped", "completed"]


def stack_state(*messages: dict[str, Any], result: str = "succeeded") -> Any:
    shop = {"ID": "s", "Name": "shop_web", "Stack": "shop", "Replicas": 2}
    begin = BEGIN | {"Services": [shop, {"ID": "o", "Name": "blog_web", "Stack": "blog"}], "Tasks": RUNNING}
    begin["Status"] = {}
    script = f"""const model = new Model();
        for (const message of {json.dumps([begin, *messages])}) model.take(message);
        const {{ tone, troubles }} = it.stackState(model, "shop", {{ Result: "{result}" }});
        return [tone, troubles.flatMap((each) => [each, ...each.consequences]).map((each) => each.text)];"""
    return run("stackstate.js", script)


def test_a_stack_has_its_own_problems_with_their_causes() -> None:
    own, other = ({"Kind": "service", "ID": key, "What": f"{key} is missing"} for key in "so")
    down = {"Kind": "node", "ID": "n2", "What": "w1 is down"}
    assert stack_state({"Troubles": [other]}) == ["good", []]
    assert stack_state({"Troubles": [down | {"Consequences": [other]}]}) == ["good", []]
    assert stack_state({"Troubles": [down | {"Consequences": [other, own]}]}) == ["bad", ["w1 is down", "s is missing"]]
    assert stack_state(result="failed") == ["warn", []]


@pytest.mark.parametrize("news", [{"Lost": "no response"}, {"Troubles": [{"Key": "no-leader", "What": "no leader"}]}])
def test_a_stack_is_not_called_healthy_from_an_old_state(news: dict[str, Any]) -> None:
    assert stack_state(news) == ["gone", []]
    assert stack_state(news, {"Lost": "", "Troubles": []}) == ["good", []]


@pytest.mark.parametrize(("state", "takers"), [("running", ["new", None, None]), ("failed", [None, None, None])])
def test_a_url_is_taken_by_a_running_service_with_a_higher_priority(state: str, takers: list[str | None]) -> None:
    old = {"ID": "o", "Name": "old", "Urls": ["https://a.test", "https://a.test/admin"]}
    new = {"ID": "s", "Name": "new", "Urls": ["http://a.test:8080"], "Priorities": {"http://a.test:8080": 1}}
    begin = BEGIN | {"Services": [old, new], "Tasks": [["t1", "s", "n1", 1, state, "running", 1000, ""]]}
    script = f"""const model = new it.Model();
        model.take({json.dumps(begin)});
        const takers = (service) => service.Urls.map((url) => model.takerOf(service, url)?.Name);
        return [...model.services.values()].flatMap(takers);"""
    assert run("model.js", script) == takers


def test_the_writes_of_one_deployment_are_one_event() -> None:
    actor = {"ID": "s", "Attributes": {"name": "web"}}
    events = [
        {"Type": "service", "Action": "update", "scope": "swarm", "Actor": actor, "time": at} for at in (1, 2, 60)
    ]
    script = f"""const model = new it.Model();
        for (const Event of {json.dumps(events)}) model.take({{ Event }});
        return model.log.events.map((each) => [each.time, each.text]);"""
    assert run("model.js", script) == [[60, "Service web updated"], [1, "Service web updated"]]


@pytest.mark.parametrize(
    ("url", "unavailable", "word"),
    [
        ("https://a.test:8443/shop", "", "available"),
        ("https://b.test", "", "no valid certificate"),
        ("http://b.test", "", "available"),
        ("https://a.test", "no task is running and healthy", "unavailable"),
    ],
)
def test_the_displayed_state_of_a_url(url: str, unavailable: str, word: str) -> None:
    certificates = [{"Host": "a.test", "State": "valid"}, {"Host": "b.test", "State": "missing"}]
    route = {"Certificates": certificates, "Unavailable": unavailable}
    assert run("stackstatus.js", f"return it.urlState({json.dumps(url)}, {json.dumps(route)}).word;") == word


def test_the_usage_of_a_stack_is_added_up_by_time() -> None:
    def rates(second: int, values: list[int | None]) -> dict[str, Any]:
        series = dict.fromkeys(("CPUs", "MemoryBytes", "RequestsPerSecond", "ErrorsPerSecond"), values)
        return {"Start": f"2026-01-31T14:00:{second}Z", "StepSeconds": 10, "Missing": [], **series}

    responses = [rates(10, [1, None, 2]), rates(20, [None, 5, 7])]
    assert run("rates.js", f"return it.summed({json.dumps(responses)}).CPUs;") == [1, None, 7]


def test_routine_events_of_the_engine_are_marked() -> None:
    events = [
        {"Type": "image", "Action": "untag", "scope": "local", "Actor": {"ID": "sha256:f48e"}},
        {"Type": "container", "Action": "oom", "scope": "local", "Actor": {"ID": "c"}},
        {"Type": "secret", "Action": "create", "scope": "swarm", "Actor": {"ID": "s"}},
    ]
    script = f"""const model = new it.Model();
        for (const Event of {json.dumps(events)}) model.take({{ Event }});
        return model.log.events.filter((each) => !each.routine).map((each) => each.text);"""
    assert run("model.js", script) == ["Secret s created", "container c: oom"]


@pytest.mark.parametrize(
    ("parameters", "style"),
    [("38;5;1", "ink1"), ("38:5:9", "ink1"), ("48;5;1", ""), ("38;2;1;7;31;1", "bold"), ("31;38:2::1:1:1;7", "turned")],
)
def test_the_arguments_of_a_color_are_no_attributes(parameters: str, style: str) -> None:
    assert shown(f"\x1b[{parameters}mx")["first"] == style


@pytest.mark.parametrize(
    ("present", "typed", "expected"),
    [
        ({"a": "1", "b": "2"}, "c=3", {"b": "2", "c": "3"}),
        ({"a": "9"}, "a=1\nc", {"a": "9", "c": ""}),
        ({"a": "9"}, "a=2", "the label a has changed meanwhile"),
        ({"a": "1"}, " =oops", "Invalid label =oops"),
    ],
)
def test_an_edit_of_labels_applies_only_the_users_changes(present, typed, expected) -> None:
    call = f"it.withEdit({json.dumps(present)}, 'a=1', {json.dumps(typed)})"
    found = run("labels.js", f"try {{ return {call}; }} catch (error) {{ return error.message; }}")
    assert found == expected if isinstance(expected, dict) else expected in found


def test_data_that_no_node_lists_has_a_row_of_its_own() -> None:
    volumes = [{"Name": "old", "Slots": []}, {"Name": "bind-pg", "Driver": "bind", "Path": "/pg", "Slots": ["db.1"]}]
    missing = [
        {"Name": "directory /pg", "Services": ["db"], "Paths": ["/data"], "State": "no backup", "Hint": "binds=PATH"},
        {"Name": "volume nfs", "Services": ["web"], "Paths": ["/nfs"], "State": "external", "Hint": ""},
    ]
    rows = f"it.joinData({json.dumps(volumes)}, {json.dumps(missing)})"
    assert run("datarows.js", f"return {rows}.map((row) => [it.nameOf(row), it.explainAbsence(row).why]);") == [
        ["/pg", "binds=/data"],
        ["volume nfs", ""],
        ["old", "backups cover only the data of services"],
    ]
