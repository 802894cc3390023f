"""Which faults are sent and when, and what a message looks like."""

import email
import email.policy
import json
import random
from email.header import decode_header

import pytest
from msgspec.structs import replace

from api.errors import InvalidArgument
from api.types.alerts import FIRING, Destination, Incident, Mailbox, ReceiverBody, Silence
from api.types.labels import STACK_LABEL
from api.types.objects import UpdateStatus
from api.types.overview import Problem, flatten_problems
from base.clock import NS, rfc3339nano
from manager.alerts import decide, formats, validate
from manager.problems.starttimes import StartTimes
from manager.spec.checks import as_down, as_warning, node_problem, service_problem, swarm_problem
from tests.unit.manager import make
from tests.unit.manager.problems.test_problems import NOW, view

ORIGIN = decide.Origin("prod", "m1")
DELAY = 30 * NS
DOWN = node_problem("node-down", make.node("n2"), "Node w1 is down")
CRASH = service_problem("crash-loop", make.service(), "web crashes")
SITE = service_problem("site-down", make.service(), "The site is down")


class Leader:
    def __init__(self) -> None:
        self.now, self.times, self.mailbox = NOW, StartTimes(), Mailbox()
        self.sent, self.silences, self.view = [], [], view(make.service(), make.node("n2"))
        self.left_to_leader = []

    def sees(self, seconds: int, *problems: Problem) -> list[tuple[str, ...]]:
        """The messages of this time."""
        for _ in range(seconds):
            self.now += NS
            self.times.record_problems(problems, self.now)
            faults = decide.select_unsilenced_faults(self.view, self.silences, problems, self.now)
            starts = decide.update_starts(self.view, faults)
            self.mailbox = decide.queue_due_messages(
                self.view, self.mailbox, faults, self.times, ORIGIN, DELAY, self.now, starts, self.left_to_leader
            )
        queue, self.mailbox = self.mailbox.queue, replace(self.mailbox, queue=[])
        self.sent += queue
        return [
            (message.status, *(problem.what for problem in flatten_problems(message.problems))) for message in queue
        ]


def test_a_fault_is_sent_once_after_the_delay_and_resolved_once() -> None:
    leader = Leader()
    assert leader.sees(29, DOWN) == []
    assert leader.sees(600, DOWN) == [("firing", DOWN.what)]
    assert leader.sees(50) + leader.sees(5, replace(DOWN, what="changed")) + leader.sees(100, as_warning(DOWN)) == []
    assert leader.sees(61) == [("resolved", DOWN.what)]
    assert leader.sent[-1].ended == {DOWN.key: rfc3339nano(NOW + 784 * NS)}
    assert leader.sees(600) == []


def test_warnings_and_short_faults_are_not_sent_but_one_that_keeps_returning_is() -> None:
    leader = Leader()
    assert leader.sees(600, as_warning(DOWN)) == []
    assert [leader.sees(20, DOWN) + leader.sees(70) for _ in range(5)] == [[]] * 5
    assert [message for _ in range(9) for message in leader.sees(10, DOWN) + leader.sees(20)] == [("firing", DOWN.what)]


def test_a_new_leader_repeats_nothing_and_resolves_only_when_it_is_sure() -> None:
    leader = Leader()
    assert leader.sees(5, DOWN) + leader.sees(40, DOWN, CRASH) == [("firing", DOWN.what, CRASH.what)]
    leader.times = StartTimes()
    assert leader.sees(70) == []
    assert leader.sees(100, DOWN) == [("resolved", CRASH.what)]


def test_the_title_names_the_cause_however_many_sites_are_down() -> None:
    leader = Leader()
    sites = [replace(SITE, key=f"site-down/{number}", what=f"The site {number} is down") for number in range(30)]
    leader.sees(31, replace(DOWN, consequences=sites))
    assert formats.format_title(leader.sent[-1]).startswith("[prod] Fault: The site 0 is down; Node w1 is down; ")


@pytest.mark.parametrize("check", ["update", "missing-tasks"])
def test_a_site_that_goes_down_is_sent_although_a_milder_fault_is_open(check: str) -> None:
    leader, mild = Leader(), service_problem(check, make.service(), "mild")
    assert leader.sees(120, mild) == [("firing", "mild")]
    assert leader.sees(31, replace(CRASH, consequences=[mild, SITE])) == [("firing", CRASH.what, SITE.what, "mild")]
    assert formats.format_title(leader.sent[-1]) == "[prod] Fault: The site is down; web crashes"
    assert leader.sees(61, mild) == [("resolved", CRASH.what, SITE.what)]
    assert leader.sees(31, replace(mild, consequences=[SITE])) == [("firing", "mild", SITE.what)]


def test_a_rise_is_sent_at_once_and_again_after_a_lasting_improvement() -> None:
    leader, expired = Leader(), as_down(replace(CRASH, what="worse"))
    assert leader.sees(100, CRASH) == [("firing", CRASH.what)]
    assert leader.sees(1, expired) == [("firing", "worse")]
    assert "Level: down" in formats.format_text(leader.sent[-1])
    assert [leader.sees(20, CRASH) + leader.sees(20, expired) for _ in range(5)] == [[]] * 5
    assert leader.sees(70, CRASH) == []
    assert leader.sees(1, expired) == [("firing", "worse")]
    leader.times = StartTimes()
    assert leader.sees(600, expired) + leader.sees(61) == [("resolved", "worse")]


def test_an_outage_that_an_earlier_release_has_sent_is_no_rise() -> None:
    leader = Leader()
    leader.mailbox = Mailbox(open=[Incident(problem=replace(SITE, level=""), sent_at=NOW)])
    assert leader.sees(100, SITE) == []


def test_a_manager_without_a_leader_leaves_a_resolution_to_the_leader_that_knows_the_fault() -> None:
    manager, leaderless = Leader(), replace(swarm_problem("no-leader", "No leader"), consequences=[DOWN, SITE])
    manager.left_to_leader = [Incident(problem=DOWN)]
    assert manager.sees(100, leaderless) == [("firing", "No leader", SITE.what, DOWN.what)]
    manager.left_to_leader.append(Incident(problem=SITE))
    assert manager.sees(100) == [("resolved", "No leader")]


def test_a_manager_that_keeps_losing_its_leader_resolves_only_when_that_has_ended() -> None:
    manager, leaderless = Leader(), replace(swarm_problem("no-leader", "No leader"), consequences=[SITE])
    sent = [status for _ in range(10) for status, *_ in manager.sees(40, leaderless) + manager.sees(70)]
    assert sent == ["firing", "resolved", "firing"]
    assert manager.sees(200) == [("resolved", "No leader", SITE.what)]


def test_a_consequence_stays_open_when_its_cause_is_resolved() -> None:
    leader = Leader()
    assert leader.sees(100, replace(DOWN, consequences=[SITE])) == [("firing", DOWN.what, SITE.what)]
    listed = json.loads(formats.request("webhook", leader.sent[0]).body)["Problems"]
    assert [(entry["Key"], entry.get("Cause")) for entry in listed] == [(DOWN.key, None), (SITE.key, DOWN.key)]
    assert leader.sees(600, SITE) == [("resolved", DOWN.what)]
    assert leader.sees(61) == [("resolved", SITE.what)]


def test_a_resolution_names_the_faults_that_are_still_open() -> None:
    leader = Leader()
    leader.sees(31, DOWN, CRASH, SITE)
    assert leader.sees(61, DOWN, SITE) == [("resolved", CRASH.what)]
    assert (
        formats.format_title(leader.sent[-1])
        == "[prod] Resolved: web crashes. Still open: The site is down (and others)"
    )
    assert "Still open: The site is down\nStill open: Node w1 is down\n" in formats.format_text(leader.sent[-1])
    leader.sees(61)
    assert "Still open" not in formats.format_title(leader.sent[-1]) + formats.format_text(leader.sent[-1])


@pytest.mark.parametrize("absence", ["silenced", "briefly gone"])
def test_a_resolution_tells_the_latest_state_of_an_open_fault(absence: str) -> None:
    leader = Leader()
    all_fail = service_problem("http-errors", make.service(), "web fails 100% of its requests")
    some_fail = replace(all_fail, what="web fails 25% of its requests")
    leader.sees(31, all_fail, SITE)
    leader.sees(55, some_fail)
    if absence == "silenced":
        leader.silences = [Silence(target="http-errors", until=NOW + 3600 * NS)]
    assert leader.sees(6, *([some_fail] if absence == "silenced" else [])) == [("resolved", SITE.what)]
    assert leader.sent[-1].still_open == [some_fail.what]


def test_the_text_of_a_resolution_names_three_open_faults() -> None:
    leader = Leader()
    others = [node_problem("disk", make.node(f"n{number}"), f"Disk {number} is full") for number in range(8)]
    leader.sees(31, CRASH, *others)
    leader.sees(61, *others)
    lines = [line for line in formats.format_text(leader.sent[-1]).splitlines() if line.startswith("Still open")]
    assert lines[2:] == ["Still open: Disk 2 is full", "Still open: further faults, which shoal alerts lists"]
    assert len(leader.sent[-1].still_open) == 8


def test_a_message_names_its_checks_and_the_first_failure() -> None:
    leader = Leader()
    outage = replace(SITE, since="2027-01-01T10:00:00Z")
    leader.sees(31, replace(DOWN, since="2027-01-01T10:00:20Z", consequences=[outage]))
    assert "  Check: node-down, site-down\n  Began: 2027-01-01 10:00:00 UTC\n" in formats.format_text(leader.sent[-1])


@pytest.mark.parametrize(
    ("fault", "left", "said"),
    [
        (SITE, [make.service()], "The site is down"),
        (SITE, [make.service(0)], "The site is down (ended because web was scaled to 0)"),
        (SITE, [], "The site is down (ended because web was removed)"),
        (DOWN, [make.node("n2")], "Node w1 is down"),
        (DOWN, [], "Node w1 is down (ended because host-n2 was removed from the swarm)"),
    ],
)
def test_a_resolution_says_so_if_nothing_was_repaired(fault: Problem, left: list, said: str) -> None:
    leader = Leader()
    leader.sees(31, fault)
    leader.view = view(*left)
    leader.sees(61)
    assert formats.format_title(leader.sent[-1]) == f"[prod] Resolved: {said}"
    assert formats.format_text(leader.sent[-1]).startswith(f"Resolved: {said}\n")


def test_each_failed_update_is_sent_once() -> None:
    leader, failed = Leader(), service_problem("update", make.service(), "failed")
    for _ in range(2):
        leader.view = view(make.service(update_status=UpdateStatus(state="paused", started_at=leader.now + NS)))
        assert leader.sees(10) + leader.sees(600, failed) == [("firing", "failed")]


def test_an_open_fault_is_repeated_daily() -> None:
    leader = Leader()
    assert leader.sees(31, SITE) == [("firing", SITE.what)]
    leader.now += (24 * 3600 - 100) * NS
    assert leader.sees(99, SITE) == []
    assert leader.sees(600, SITE) == [("firing", SITE.what)]


def test_the_delay_begins_when_a_warning_becomes_a_fault() -> None:
    leader = Leader()
    assert leader.sees(200, as_warning(SITE)) + leader.sees(20, SITE) + leader.sees(100) == []


@pytest.mark.parametrize("seed", range(20))
def test_each_lasting_fault_is_open_whatever_came_before(seed: int) -> None:
    leader, rng, told = Leader(), random.Random(seed), set()
    for _ in range(30):
        present = rng.sample([DOWN, CRASH, SITE], rng.randint(0, 3))
        seconds, nested = rng.choice([3, 20, 31, 70]), present and rng.random() < 0.5
        problems = [replace(present[0], consequences=present[1:])] if nested else present
        for status, *texts in leader.sees(seconds, *problems):
            told = told | set(texts) if status == "firing" else told - set(texts)
        if seconds > 30:
            assert told >= {problem.what for problem in present}
    leader.sees(61)
    assert leader.mailbox.open == []


def test_a_chat_gets_all_sites_of_a_lost_node_within_its_limit() -> None:
    def message(count: int, name: str):
        sites = [replace(SITE, what=f"The site {name}{number}.test is down", why="y" * 200) for number in range(count)]
        return decide.new_message(FIRING, [replace(DOWN, consequences=sites)], ORIGIN, NOW)

    text = json.loads(formats.request("slack", message(14, "s")).body)["text"]
    assert len(text) <= 2000
    assert all(f"s{number}.test is down" in text for number in range(14))
    assert len(json.loads(formats.request("slack", message(60, "<&>" * 9)).body)["text"]) <= 2000


@pytest.mark.parametrize("target", ["all", "web", "shop", "crash-loop", "crash-loop/svc", "crash-loop/web", "db"])
def test_a_silence_delays_a_fault_until_it_expires(target: str) -> None:
    leader, web = Leader(), make.service()
    leader.view = view(replace(web, spec=replace(web.spec, labels={STACK_LABEL: "shop"})))
    leader.silences = [Silence(target=target, until=NOW + 100 * NS)]
    sent = [[], [("firing", CRASH.what)]]
    assert [leader.sees(99, CRASH), leader.sees(2, CRASH)] == (sent[::-1] if target == "db" else sent)


def test_many_faults_are_all_sent_in_messages_of_limited_size() -> None:
    faults = [replace(CRASH, key=f"crash-loop/{number}", id=str(number), what="x" * 9000) for number in range(130)]
    assert [len(message) - 1 for message in Leader().sees(31, *faults)] == [60, 60, 10]
    sent = Leader().sees(31, replace(DOWN, consequences=faults))
    assert [len(texts) - 2 for texts in sent] == [60, 60, 10]
    message = decide.new_message(FIRING, faults, ORIGIN, NOW)
    assert len(formats.request("ntfy", message).body) < 4096


def test_user_text_is_not_interpreted_as_markup() -> None:
    what = '<!channel> @here <https://x|y> & "ü"\r\nBcc: other@example.com =?utf-8?q?a=0Ab?='
    message = decide.new_message(FIRING, [replace(CRASH, what=what)], ORIGIN, NOW)
    assert json.loads(formats.request("webhook", message).body)["Problems"][0]["What"] == what

    slack = json.loads(formats.request("slack", message).body)
    assert slack["mrkdwn"] is False
    assert "&lt;!channel&gt; @\u200bhere &lt;https://x|y&gt; &amp;" in slack["text"]

    ((title, _),) = decode_header(formats.request("ntfy", message).headers["Title"])
    assert title.decode() == "[prod] Fault: " + what.replace("\r\n", "  ")

    to = Destination(type="smtp", url="", sender="a@example.com", recipients=["b@example.com"])
    mail = email.message_from_bytes(formats.build_email(to, message).as_bytes(), policy=email.policy.default)
    assert mail["Bcc"] is None
    assert "\n" not in mail["Subject"]
    assert mail.get_content_type() == "text/plain"
    assert '"ü"  Bcc: other@example.com' in mail.get_content()


MAIL = ReceiverBody(type="smtp", url="smtp://u:hidden@host", sender="a@example.com", recipients=["b@example.com"])


@pytest.mark.parametrize(
    "body",
    [
        ReceiverBody(url="file:///hidden"),
        ReceiverBody(url="https://host:hidden/"),
        ReceiverBody(url="https://host/hidden\r\nX: y"),
        ReceiverBody(url="https://host/hidden", type="pager"),
        ReceiverBody(url="https://hidden", type="ntfy"),
        ReceiverBody(url="https://host/hidden", recipients=["b@example.com"]),
        ReceiverBody(url="https://host/hidden", ca_certificate="none"),
        replace(MAIL, url="smtp+plain://u:hidden@host"),
        replace(MAIL, recipients=[]),
        replace(MAIL, recipients=["b@example.com\r\nDATA"]),
    ],
)
def test_a_bad_receiver_is_refused_without_quoting_its_address(body: ReceiverBody) -> None:
    assert "hidden" not in repr(validate.parse_destination(MAIL))
    with pytest.raises(InvalidArgument) as refused:
        validate.parse_destination(body)
    assert "hidden" not in refused.value.message


def test_credentials_in_an_error_are_not_sent() -> None:
    fault = replace(CRASH, why="starting container failed: mount //nas, user=a%hunter2: permission denied")
    (message,) = decide.queue_due_messages(view(), Mailbox(), [fault], StartTimes(), ORIGIN, 0, NOW, {}).queue
    assert message.problems[0].why == "starting container failed: <hidden> (permission denied)"
