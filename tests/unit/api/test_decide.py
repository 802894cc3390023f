"""The verdict of a deployment, as a table of what its services and its address do over time."""

from dataclasses import dataclass, field
from dataclasses import replace as replace_program
from functools import partial
from itertools import cycle
from math import inf

import pytest
from msgspec.structs import replace

from api.rules.rollout.addresses import Certificate, judge_port, judge_url
from api.rules.rollout.decide import begin, decide
from api.rules.rollout.reasons import Code, Reason
from api.rules.rollout.returning import choose_returning
from api.rules.rollout.state import Ask, Complete, Fail, Observations, Question, Report, Seen, Service, Terms, Wait
from api.types.progress import Phase, Progress
from api.types.readiness import PortResponse, UrlResponse
from api.types.swarm_views import TaskView
from base import decoding

URL = "https://shop.test"
UPDATED = Service(is_changed=True, is_replaced=True, is_suspect=True, counts_crashes=True)
NEW = Service(is_new=True, is_changed=True, is_replaced=True, is_suspect=True)
WORKER = replace(UPDATED, may_be_worker=True)
WITH_DATA = replace(UPDATED, has_data=True)
DATABASE = replace(WITH_DATA, may_upgrade_files=True)
WORKED = {"worked": {URL: "web"}, "pages": frozenset({URL}), "checked": frozenset({"web"})}
WAS_DOWN = {"broken_before": frozenset({URL}), "checked": frozenset({"web"})}
STAYED_DOWN = {"broken_before": frozenset({URL})}


def task_of(**status):
    body = {
        "ID": "t",
        "Name": "",
        "Labels": {},
        "Version": {"Index": 1},
        "CreatedAt": "",
        "UpdatedAt": "",
        "Spec": {},
        "ServiceID": "s",
        "Slot": 1,
    }
    status = {"Timestamp": "", "State": "starting", "Message": "", **status}
    return decoding.convert(body | {"DesiredState": "running", "Status": status}, TaskView)


@dataclass(frozen=True)
class Program:
    """Times are from the start of the deployment."""

    facts: Service = UPDATED
    runs_at: float = 0
    fails_at: float = inf
    """The managers roll it back."""
    crashes_at: float = inf
    listens_at: float = 0
    writes_until: float = 0
    is_data_untouched: bool = False
    old_task_exits_at: float = 0
    is_held: bool = False
    """Until it runs or fails."""
    lacks_node: bool = False
    node_is_down: bool = False
    is_awaited: bool = True

    def observe(self, now):
        progress = Progress(phase=Phase.DONE, text="", fresh=["t"])
        if now >= self.fails_at:
            progress = Progress(phase=Phase.FAILED, text="failed, rolled back")
        elif self.lacks_node:
            progress = Progress(phase=Phase.UNSCHEDULABLE, text="")
        elif self.node_is_down:
            progress = Progress(phase=Phase.DONE, text="", excused={1: "waiting for node w1"})
        elif now < self.runs_at:
            task = task_of(Listens=True, PortCheck="closed") if self.is_held else task_of(Listens=False)
            progress = Progress(phase=Phase.WORKING, text="", starting=[task])
        elif now >= self.crashes_at:
            progress = replace(progress, crashed={"t": task_of(State="failed")})
        progress = replace(progress, old_tasks=int(now < self.old_task_exits_at))
        has_listened = not self.facts.may_be_worker and not self.facts.is_new
        return Seen(progress=progress, is_awaited=self.is_awaited, has_listened=has_listened)

    def answer(self, question, now):
        if question is Question.LISTENS:
            return now >= self.listens_at and not self.facts.may_be_worker
        return self.is_data_untouched if question is Question.UNTOUCHED_DATA else now < self.writes_until


@dataclass(frozen=True)
class Row:
    programs: dict
    terms: dict
    expected: list
    """Each verdict, as `summarize` gives it."""
    ends: tuple = (0, 6)
    """The earliest and the latest time of the last one."""
    status: object = 200
    """Of the address, or a function of the time."""
    culprit: str = ""
    """The address works once this service is restored."""
    certificate: Certificate = Certificate.PRESENT
    first: dict = field(default_factory=dict)


def summarize(verdict):
    if isinstance(verdict, Report):
        return (
            "down" if verdict.broken else "still down" if verdict.still_broken else "works",
            *verdict.staying.values(),
        )
    codes = [reason.code for reason in getattr(verdict, "reasons", ())]
    return type(verdict).__name__, *codes, *(verdict.restoration.returning if isinstance(verdict, Fail) else ())


def play(row):
    """Returns the verdicts, and the time of the last one. A restoration takes no time."""
    facts = {name: program.facts for name, program in row.programs.items()}
    state, now, verdicts, restored = begin(Terms(services=facts, **{"timeout_s": 600} | row.terms), 0), 0.0, [], set()
    seen = Observations(**row.first)
    for _ in range(10_000):
        seen = replace(seen, services={name: program.observe(now) for name, program in row.programs.items()})
        state, step = decide(state, seen, now)
        if isinstance(step, Ask):
            answer = row.programs[step.service].answer(step.question, now)
            seen = replace(seen, answers={**seen.answers, (step.question, step.service): answer})
        elif isinstance(step, Wait):
            now += step.pause_s
            if not step.tries_addresses:
                seen = Observations(has_read_all=step.reads_all)
                continue
            status = 200 if row.culprit in restored else row.status(now) if callable(row.status) else row.status
            response = UrlResponse(url=URL, host="shop.test", status=status, final_status=status, has_failed=not status)
            address = replace(
                judge_url(response, "web", was_page=URL in state.terms.pages), certificate=row.certificate
            )
            seen = Observations(has_read_all=step.reads_all, addresses=[address])
        elif isinstance(step, Complete):
            seen = Observations()
        else:
            verdicts.append(summarize(step))
            if not isinstance(step, Fail):
                return verdicts, now
            rolled_back = {name for name, program in row.programs.items() if now >= program.fails_at}
            restored |= {*step.restoration.returning, *rolled_back}
            seen = Observations(restorable=state.restorable - restored, has_restored=bool(restored))
    raise AssertionError(f"no verdict after {verdicts}")


def next_status(statuses, now):
    return next(statuses)


def until(end_s, status):
    return lambda now: status if now < end_s else 200


def after(start_s, status):
    return lambda now: status if now >= start_s else 200


WEB = {"web": Program()}
HELD = Program(replace(UPDATED, starts_first=True), runs_at=inf, is_held=True)
SUCCEEDS, WORKS = [("Succeed",)], ("works",)
BROKEN = Code.ADDRESS_BROKEN
ROWS = {
    "a healthy update ends with its watch": Row(WEB, WORKED, SUCCEEDS, (5, 6)),
    "an unchanged deployment ends at once, also during an outage": Row(
        {"web": Program(Service(), is_awaited=False)}, {}, SUCCEEDS, (0, 0), status=500
    ),
    "a 500 has 5 s": Row(WEB, WORKED, [("Fail", BROKEN, "web"), WORKS], (4.5, 6), 500, "web"),
    "they follow the watch of a version that has passed its probe": Row(
        {"web": Program(replace(UPDATED, has_route=True))},
        WORKED,
        [("Fail", BROKEN, "web"), WORKS],
        (9, 11),
        500,
        "web",
    ),
    "also beside a changed worker": Row(
        WEB | {"mail": Program(WORKER)}, WORKED, [("Fail", BROKEN, "mail", "web"), WORKS], (4.5, 6), 500, "web"
    ),
    "a 500 for 4 s passes": Row(WEB, WORKED, SUCCEEDS, (5, 6), until(4, 500)),
    "a 500 has 20 s beside changed data": Row(
        WEB | {"db": Program(DATABASE)}, WORKED, SUCCEEDS, (19, 21), until(19, 500)
    ),
    "and while a new service does not listen": Row(
        WEB | {"cache": Program(NEW, listens_at=15)}, WORKED, SUCCEEDS, (17, 19), until(17, 500)
    ),
    "and with a renamed host": Row(WEB, WORKED | {"renamed": frozenset({URL})}, SUCCEEDS, (19, 21), until(19, 500)),
    "a held front end does not delay the return of its backend": Row(
        {"web": HELD, "api": Program()},
        WORKED,
        [("Fail", BROKEN, "api", "web"), WORKS],
        (14, 18),
        after(10, 500),
        "api",
    ),
    "nor does its failure begin the time again": Row(
        {"web": replace_program(HELD, fails_at=55), "api": Program()},
        WORKED,
        [("Fail", Code.SERVICE_FAILED), ("Fail", BROKEN, "api"), WORKS],
        (60, 63),
        502,
        "api",
    ),
    "a warm-up is held beside a working site": Row(
        {"web": replace_program(HELD, runs_at=40), "api": Program()}, WORKED, SUCCEEDS, (45, 47)
    ),
    "a 503 has 60 s": Row(WEB, WORKED, [("Fail", BROKEN, "web"), WORKS], (60, 63), 503, "web"),
    "a hang has 60 s": Row(WEB, WORKED, [("Fail", BROKEN, "web"), WORKS], (60, 63), 0, "web"),
    "errors that alternate with good responses count": Row(
        WEB, WORKED, [("Fail", BROKEN, "web"), WORKS], (20, 23), partial(next_status, cycle([200, 500])), "web"
    ),
    "a service that fails after its watch is found when all are read back": Row(
        {"web": Program(runs_at=30), "api": Program(NEW, fails_at=15)},
        {},
        [("Fail", Code.SERVICE_FAILED), WORKS],
        (35, 37),
    ),
    "a lost page fails": Row(WEB, WORKED, [("Fail", BROKEN, "web"), WORKS], (20, 23), 404, "web"),
    "a new login passes": Row(WEB, WORKED, SUCCEEDS, status=401),
    "a warm-up of 40 s passes": Row(WEB, WORKED, SUCCEEDS, (40, 42), until(40, 503)),
    "start_period adds to the time": Row(
        {"web": Program(replace(UPDATED, start_period_s=30))}, WORKED, SUCCEEDS, (45, 47), until(45, 500)
    ),
    "another service's start_period adds a minute at most": Row(
        WEB | {"db": Program(replace(DATABASE, start_period_s=600))},
        WORKED,
        [("Fail", BROKEN, "web"), WORKS],
        (80, 83),
        500,
        "web",
    ),
    "one bad response after a long watch proves nothing": Row(
        {"web": Program(replace(UPDATED, monitor_s=90))},
        WORKED | {"judges_early": False},
        SUCCEEDS,
        (90, 94),
        until(92, 500),
    ),
    "a backend may open its port after minutes": Row(
        WEB | {"api": Program(listens_at=180)}, WORKED, SUCCEEDS, (180, 182), until(180, 502)
    ),
    "a worker is not waited for": Row(
        WEB | {"mail": Program(WORKER)}, WORKED, [("Fail", BROKEN, "mail", "web"), WORKS], (60, 63), 502, "web"
    ),
    "a renamed host is compared": Row(
        WEB, WORKED | {"renamed": frozenset({URL})}, [("Fail", Code.RENAMED_BROKEN, "web"), WORKS], (20, 23), 400, "web"
    ),
    "a renamed host may lack its certificate": Row(
        WEB, WORKED | {"renamed": frozenset({URL})}, SUCCEEDS, status=0, certificate=Certificate.REFUSED
    ),
    "a name that had a certificate may not lose it": Row(
        WEB, WORKED, [("Fail", BROKEN, "web"), WORKS], (60, 63), 0, "web", Certificate.REFUSED
    ),
    # Old tasks.
    "a connection to the old backend hides no error": Row(
        {"api": Program(old_task_exits_at=15)},
        WORKED,
        [("Fail", BROKEN, "api"), WORKS],
        (35, 38),
        after(15, 404),
        "api",
    ),
    "nor does it after another service has failed": Row(
        {"web": Program(fails_at=3), "api": Program(old_task_exits_at=15)},
        WORKED,
        [("Fail", Code.SERVICE_FAILED), ("Fail", BROKEN, "api"), WORKS],
        (34, 38),
        after(15, 404),
        "api",
    ),
    "errors count while the old backend stops": Row(
        {"api": Program(old_task_exits_at=50)}, WORKED, [("Fail", BROKEN, "api"), WORKS], (20, 23), 404, "api"
    ),
    "a front end may take a moment to connect to the new backend": Row(
        {"api": Program(old_task_exits_at=40)}, WORKED, SUCCEEDS, (50, 52), lambda now: 404 if 40 <= now < 50 else 200
    ),
    "an old backend is awaited for a minute at most": Row(
        {"api": Program(old_task_exits_at=inf)}, WORKED, SUCCEEDS, (65, 67)
    ),
    "and not after the time limit": Row(
        {"api": Program(WITH_DATA, runs_at=inf, old_task_exits_at=inf)},
        WORKED,
        [("Fail", Code.SERVICE_FAILED, Code.LEFT_RUNNING), WORKS],
        (600, 603),
    ),
    "the old task of a route is not awaited": Row(
        {"web": Program(replace(UPDATED, has_route=True), old_task_exits_at=inf)}, WORKED, SUCCEEDS
    ),
    "nor is that of a worker": Row({"mail": Program(WORKER, old_task_exits_at=inf)}, WORKED, SUCCEEDS, (15, 16)),
    # Every failure takes one exit.
    "a failed update leaves a working site alone": Row(
        {"web": Program(fails_at=3), "api": Program()},
        WORKED,
        [("Fail", Code.SERVICE_FAILED), WORKS],
    ),
    "a failed front end does not hide its broken backend": Row(
        {"web": Program(runs_at=inf, fails_at=25), "api": Program()},
        WORKED,
        [("Fail", Code.SERVICE_FAILED), ("Fail", BROKEN, "api"), WORKS],
        (45, 48),
        404,
        "api",
    ),
    "a crashed worker does not hide a broken site, or delay its return": Row(
        WEB | {"mail": Program(WORKER, crashes_at=12)},
        WORKED,
        [("Fail", Code.CRASHED, "mail"), ("Fail", BROKEN, "web"), WORKS],
        (20, 23),
        404,
        "web",
    ),
    "a service without a node returns if the site is down": Row(
        {"web": Program(lacks_node=True)},
        WORKED,
        [("Fail", Code.NO_NODE), ("Fail", BROKEN, "web"), WORKS],
        (80, 84),
        503,
        "web",
    ),
    "a refused change is a failure like any other": Row(
        WEB,
        WORKED,
        [("Fail", Code.ERROR), ("Fail", BROKEN, "web"), WORKS],
        (20, 23),
        404,
        "web",
        first={"error": Reason(Code.ERROR)},
    ),
    "a port that never opens returns at the time limit": Row(
        {"web": Program(runs_at=inf)}, WORKED, [("Fail", Code.SERVICE_FAILED, "web"), WORKS], (600, 602)
    ),
    "a site that no restoration repairs is reported": Row(
        WEB, WORKED, [("Fail", BROKEN, "web"), ("down",)], (40, 44), 404
    ),
    "a failed fix says that the outage goes on": Row(
        {"web": Program(fails_at=1)}, WAS_DOWN, [("Fail", Code.SERVICE_FAILED), ("still down",)], status=500
    ),
    # Crashes.
    "a worker is watched for 15 s": Row({"mail": Program(WORKER)}, {}, SUCCEEDS, (15, 16)),
    "a crash may wait for another service": Row(
        {"mail": Program(WORKER, crashes_at=8), "db": Program(DATABASE, runs_at=40)}, {}, SUCCEEDS, (45, 47)
    ),
    "a crashed database stays": Row(
        {"db": Program(DATABASE, crashes_at=3)},
        {},
        [("Fail", Code.CRASHED, Code.STAYS), WORKS],
    ),
    # Data.
    "a migration behind errors is waited for": Row(
        {"web": Program(WITH_DATA, writes_until=200)}, WORKED, SUCCEEDS, (200, 207), until(200, 500)
    ),
    "a migration is not stopped at the time limit": Row(
        {"web": Program(WITH_DATA, writes_until=inf)},
        WORKED,
        [("Fail", BROKEN, Code.LEFT_RUNNING), ("down", Code.CHANGES_DATA)],
        (605, 615),
        500,
    ),
    "a start on data is not stopped at the time limit": Row(
        {"web": Program(WITH_DATA, runs_at=inf, listens_at=inf)},
        WORKED,
        [("Fail", Code.SERVICE_FAILED, Code.LEFT_RUNNING), ("down", Code.CHANGES_DATA)],
        (600, 605),
        503,
    ),
    "but one that has changed nothing is": Row(
        {"web": Program(WITH_DATA, runs_at=inf, listens_at=inf, is_data_untouched=True)},
        WORKED,
        [("Fail", Code.SERVICE_FAILED, "web"), WORKS],
        (600, 605),
        503,
        "web",
    ),
    "a backend with another image returns if its data is untouched": Row(
        {"web": Program(Service()), "app": Program(DATABASE, is_data_untouched=True)},
        WORKED,
        [("Fail", BROKEN, "app"), WORKS],
        (20, 23),
        500,
        "app",
    ),
    "but not beside another change, which may be the cause": Row(
        {"web": Program(), "redis": Program(DATABASE, is_data_untouched=True)},
        WORKED,
        [("Fail", BROKEN, "web"), ("down", Code.UPGRADED_FILES)],
        (40, 45),
        500,
    ),
    "nor if it is a known database, which may write its new format when it stops": Row(
        {"web": Program(Service()), "app": Program(replace(DATABASE, has_database_image=True), is_data_untouched=True)},
        WORKED,
        [("Fail", BROKEN), ("down", Code.UPGRADED_FILES)],
        (20, 45),
        500,
        "app",
    ),
    "nor if an earlier deployment may have touched it": Row(
        {"web": Program(Service()), "app": Program(replace(DATABASE, is_inherited=True), is_data_untouched=True)},
        WORKED,
        [("Fail", BROKEN), ("down", Code.UPGRADED_FILES)],
        (20, 45),
        500,
        "app",
    ),
    "a database that has crashed is not stopped during its next start": Row(
        {"web": Program(DATABASE, crashes_at=3, listens_at=300)},
        WORKED,
        [("Fail", Code.CRASHED, Code.STAYS), WORKS],
        (300, 302),
        until(300, 502),
    ),
    "a backend with data that was starting at the first failure returns once it runs": Row(
        {"web": Program(fails_at=2), "api": Program(WITH_DATA, runs_at=4)},
        WORKED,
        [("Fail", Code.SERVICE_FAILED, Code.LEFT_RUNNING), ("Fail", BROKEN, "api"), WORKS],
        (22, 26),
        500,
        "api",
    ),
    "a wait for writes outlasts the watch of another service": Row(
        {"web": Program(WITH_DATA, writes_until=100), "api": Program(replace(UPDATED, monitor_s=35))},
        WORKED,
        SUCCEEDS,
        (100, 107),
        until(100, 500),
    ),
    "--atomic does not stop an upgrade of files, but a service that only writes": Row(
        {
            "web": Program(fails_at=3),
            "db": Program(DATABASE, writes_until=100),
            "app": Program(WITH_DATA, writes_until=100),
        },
        {"is_atomic": True},
        [("Fail", Code.SERVICE_FAILED, Code.LEFT_RUNNING), WORKS],
    ),
    "a backend that has written at its start returns once it is quiet": Row(
        WEB | {"php": Program(WITH_DATA, writes_until=60)},
        WORKED,
        [("Fail", BROKEN, Code.LEFT_RUNNING, "web"), ("Fail", BROKEN, "php"), WORKS],
        (60, 68),
        500,
        "php",
    ),
    # Success needs evidence.
    "a first deployment that gives 500 is live but broken": Row(
        {"web": Program(NEW)}, {"checked": frozenset({"web"})}, [("LiveButBroken", Code.GIVES_ERROR)], (20, 22), 500
    ),
    "its workers do not delay that": Row(
        {"web": Program(NEW), "mail": Program(replace(NEW, may_be_worker=True))},
        {"checked": frozenset({"web"})},
        [("LiveButBroken", Code.GIVES_ERROR)],
        (60, 62),
        502,
    ),
    "its backend may take minutes": Row(
        {"web": Program(replace(NEW, dependencies=frozenset({"api"}))), "api": Program(NEW, listens_at=180)},
        {"checked": frozenset({"web"})},
        SUCCEEDS,
        (180, 182),
        until(180, 502),
    ),
    "its database may initialize behind a 500": Row(
        {"web": Program(replace(NEW, dependencies=frozenset({"db"}))), "db": Program(NEW, listens_at=50)},
        {"checked": frozenset({"web"})},
        SUCCEEDS,
        (55, 57),
        until(55, 500),
    ),
    "a dependency that never listens excuses a 500 for a minute": Row(
        {"web": Program(replace(NEW, dependencies=frozenset({"db"}))), "db": Program(NEW, listens_at=inf)},
        {"checked": frozenset({"web"})},
        [("LiveButBroken", Code.GIVES_ERROR)],
        (79, 82),
        500,
    ),
    "its errors may end before its writes do": Row(
        {"web": Program(replace(NEW, has_data=True), writes_until=70)},
        {"checked": frozenset({"web"})},
        SUCCEEDS,
        (70, 78),
        until(40, 500),
    ),
    "its first page may be a 404": Row({"web": Program(NEW)}, {"checked": frozenset({"web"})}, SUCCEEDS, status=404),
    "its certificate may still be ordered": Row(
        {"web": Program(NEW)}, {"checked": frozenset({"web"})}, SUCCEEDS, (15, 17), 0, "", Certificate.ORDERED
    ),
    "a hot fix that works succeeds at once": Row(WEB, WAS_DOWN, SUCCEEDS),
    "a hot fix that does not work stays": Row(WEB, WAS_DOWN, [("LiveButBroken", Code.GIVES_ERROR)], (20, 22), 500),
    "an outage of an unchanged service fails no worker, and no other route": Row(
        {"mail": Program(WORKER), "blog": Program(replace(UPDATED, has_route=True))},
        STAYED_DOWN,
        SUCCEEDS,
        (15, 16),
        500,
    ),
    "a fix behind an unchanged front end has to work": Row(
        {"api": Program()}, STAYED_DOWN, [("LiveButBroken", Code.GIVES_ERROR)], (20, 22), 500
    ),
    "it may take minutes": Row({"api": Program(listens_at=180)}, STAYED_DOWN, SUCCEEDS, (180, 182), until(180, 502)),
    "a repeated deployment checks again": Row(
        {"web": Program(Service(), is_awaited=False)},
        {"unrepaired": frozenset({URL})},
        [("LiveButBroken", Code.GIVES_ERROR)],
        (20, 22),
        500,
    ),
    "a changed service must have run": Row(
        {"db": Program(node_is_down=True)}, {}, [("LiveButBroken", Code.NEVER_RAN)], (0, 1)
    ),
}


@pytest.mark.parametrize("row", ROWS.values(), ids=ROWS)
def test_the_verdict(row):
    verdicts, ended_at = play(row)
    assert verdicts == row.expected
    assert row.ends[0] <= round(ended_at, 1) <= row.ends[1]


def test_a_question_leaves_the_state_as_it_was():
    state = begin(Terms(services={"mail": replace(WORKER, monitor_s=0)}, timeout_s=600), 0)
    seen = Observations(services={"mail": Program(WORKER).observe(0)}, has_read_all=True)
    state, _ = decide(state, seen, 0)
    before = state.copy()
    assert decide(state, seen, 0) == (before, Ask(Question.LISTENS, "mail"))
    assert state == before


PAUSING = replace(UPDATED, failure_action="pause")


@pytest.mark.parametrize(
    ("services", "removed", "expected"),
    [
        ({"web": UPDATED, "api": UPDATED, "migrate": replace(UPDATED, is_job=True)}, (), {"web", "api"}),
        ({"web": DATABASE, "db": DATABASE, "files": WITH_DATA}, (), {"web", "files"}),
        ({"web": PAUSING, "api": UPDATED}, (), {"api"}),
        ({"web": NEW, "api": NEW}, (), {"web"}),
        ({"api": NEW, "db": DATABASE}, ("old",), {"api", "old"}),
        ({"web": PAUSING}, ("old",), set()),
        ({}, ("old",), {"old"}),
    ],
)
def test_the_services_that_return_after_a_broken_address_of_web(services, removed, expected):
    terms = Terms(services=services, timeout_s=600, removed=frozenset(removed))
    assert choose_returning(terms, {*services, *removed}, {"web"}) == expected


def test_an_error_behind_a_redirect_or_a_port_never_counts_as_working():
    assert not judge_url(UrlResponse(url=URL, host="", status=302, final_status=500), "web", was_page=False).works
    assert judge_url(UrlResponse(url=URL, host="", status=302, final_status=404), "web", was_page=False).works
    assert not judge_port(PortResponse(port=80, status=500), "web", was_http=False).works
    assert judge_port(PortResponse(port=80, is_timeout=True), "web", was_http=False).works
