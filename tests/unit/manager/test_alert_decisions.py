"""Which faults are sent and when, and what a message looks like."""

from __future__ import annotations

import email
import email.policy
import json
from collections.abc import Callable
from email.header import decode_header

import pytest
from msgspec.structs import replace

from api.errors import InvalidArgument
from api.types.alerts import FIRING, Destination, Mailbox, ReceiverBody, Silence
from api.types.overview import Problem
from api.types.stacks import STACK_LABEL
from base.clock import NS, rfc3339nano
from manager.alerts import decide, formats, validate
from manager.spec.checks import as_warning, node_problem, service_problem
from tests.unit.manager import make
from tests.unit.manager.test_problems import NOW, view

ORIGIN = decide.Origin("prod", "m1")
DELAY = 30 * NS
DOWN = node_problem("node-down", make.node("n2"), "Node w1 is down")
CRASH = service_problem("crash-loop", make.service(), "web crashes")
SITE = service_problem("site-down", make.service(), "The site is down")


class Leader:
    def __init__(self) -> None:
        self.now, self.timers, self.mailbox = NOW, decide.Timers(NOW), Mailbox()
        self.sent = []
        self.wanted: Callable[[Problem], bool] = lambda fault: True

    def sees(self, seconds: int, *problems: Problem) -> list[tuple[str, ...]]:
        """The messages of this time."""
        for _ in range(seconds):
            self.now += NS
            self.timers.look(problems, DELAY, self.now)
            self.mailbox = decide.planned(self.mailbox, self.timers, self.wanted, ORIGIN, DELAY, self.now)
        queue, self.mailbox = self.mailbox.queue, replace(self.mailbox, queue=[])
        self.sent += queue
        return [(message.status, *(each.what for each in message.problems)) for message in queue]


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
    assert [each for _ in range(9) for each in leader.sees(10, DOWN) + leader.sees(20)] == [("firing", DOWN.what)]


def test_a_new_leader_repeats_nothing_and_resolves_only_when_it_is_sure() -> None:
    leader = Leader()
    assert leader.sees(5, DOWN) + leader.sees(40, DOWN, CRASH) == [("firing", DOWN.what, CRASH.what)]
    leader.timers = decide.Timers(leader.now)
    assert leader.sees(70) == []
    assert leader.sees(100, DOWN) == [("resolved", CRASH.what)]


def test_a_cause_that_is_found_later_belongs_to_the_incident() -> None:
    leader, both = Leader(), replace(CRASH, consequences=[SITE])
    assert leader.sees(60, SITE) == [("firing", SITE.what)]
    assert leader.sees(100, both) + leader.sees(100, CRASH) == []
    assert leader.sees(61) == [("resolved", SITE.what)]
    assert leader.sees(20, SITE) + leader.sees(12, both) == [("firing", CRASH.what)]


def test_a_consequence_that_outlasts_its_cause_is_an_incident_of_its_own() -> None:
    leader = Leader()
    assert leader.sees(100, replace(DOWN, consequences=[SITE])) == [("firing", DOWN.what)]
    assert leader.sees(61, SITE) == [("firing", SITE.what), ("resolved", DOWN.what)]


@pytest.mark.parametrize("target", ["all", "web", "shop", "crash-loop", "crash-loop/svc", "db"])
def test_a_silence_delays_a_fault_until_it_expires(target: str) -> None:
    leader, web = Leader(), make.service()
    store = view(replace(web, spec=replace(web.spec, labels={STACK_LABEL: "shop"})))
    silences = [Silence(target=target, until=NOW + 100 * NS)]
    leader.wanted = lambda fault: not decide.is_silenced(store, silences, fault, leader.now)
    sent = [[], [("firing", CRASH.what)]]
    assert [leader.sees(99, CRASH), leader.sees(2, CRASH)] == (sent[::-1] if target == "db" else sent)


def test_many_faults_are_all_sent_in_messages_of_limited_size() -> None:
    faults = [replace(CRASH, key=f"crash-loop/{number}", id=str(number), what="x" * 9000) for number in range(130)]
    assert [len(each) - 1 for each in Leader().sees(31, *faults)] == [60, 60, 10]
    message = decide.new_message(FIRING, faults, ORIGIN, NOW)
    assert len(formats.request("ntfy", message).body) < 4096


def test_users_text_stays_text() -> None:
    what = '<!channel> @here <https://x|y> & "ü"\r\nBcc: other@example.com =?utf-8?q?a=0Ab?='
    message = decide.new_message(FIRING, [replace(CRASH, what=what)], ORIGIN, NOW)
    assert json.loads(formats.request("webhook", message).body)["Problems"][0]["What"] == what

    slack = json.loads(formats.request("slack", message).body)
    assert slack["mrkdwn"] is False
    assert "&lt;!channel&gt; @\u200bhere &lt;https://x|y&gt; &amp;" in slack["text"]

    ((title, _),) = decode_header(formats.request("ntfy", message).headers["Title"])
    assert title.decode() == "[prod] Fault: " + what.replace("\r\n", "  ")

    to = Destination(type="smtp", url="", sender="a@example.com", recipients=["b@example.com"])
    mail = email.message_from_bytes(formats.email(to, message).as_bytes(), policy=email.policy.default)
    assert (mail["Bcc"], "\n" in mail["Subject"], mail.get_content_type()) == (None, False, "text/plain")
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
    assert "hidden" not in repr(validate.destination(MAIL))
    with pytest.raises(InvalidArgument) as refused:
        validate.destination(body)
    assert "hidden" not in refused.value.message


def test_credentials_in_an_error_are_not_sent() -> None:
    timers = decide.Timers(NOW)
    timers.look([replace(CRASH, why="failed to mount: user=a,password=hunter2 at smb://a:hunter2@nas")], 0, NOW)
    (message,) = decide.planned(Mailbox(), timers, lambda fault: True, ORIGIN, 0, NOW).queue
    assert message.problems[0].why == "failed to mount: user=a,password=<hidden> at smb://<hidden>@nas"
