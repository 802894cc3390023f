"""Checks each judgement of a rollout against the one that a client makes for a manager of release 0.6.0."""

from __future__ import annotations

from msgspec.structs import replace


def install(world):
    try:
        from api.server.routers import overview
        from cli.swarm.deploy.apply.progress import with_earlier_waits
    except ImportError:  # release 0.3.1, against which the checkers are tried
        return
    judge = overview.judge

    def judge_twice(change, report, tasks):
        by_codes = judge(change, report, tasks)
        if report.rollout is not None or any(task.status.state == "pending" for task in tasks):
            by_texts = judge(change, with_earlier_waits(report, tasks), tasks)
            is_same = replace(by_codes, wait=None) == replace(by_texts, wait=None)
            world.observer.require(is_same, "one judge", f"by codes: {by_codes}\nby texts: {by_texts}")
        return by_codes

    overview.judge = judge_twice
