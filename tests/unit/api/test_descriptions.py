"""What readers and alert receivers get of an error text."""

import random

import pytest

from api.rules.wording.descriptions import hide_quotation, problem_reason
from daemon.swarm.info import warn_about_manager_count

OWN = [
    "",
    "task: non-zero exit (3)",
    "task: non-zero exit (137): out of memory",
    "task: dockerexec: unhealthy container",
    "No such image: registry.example:5000/shop/web:1.2",
    "no suitable node (insufficient resources on 2 nodes; 1 node not available for new tasks)",
    "the previous task ended: task: non-zero exit (1); restarted 4 times in 2 min",
    "exits with code 1 after 5 s, 4 times in 2 min",
    "its node is drained, but its replacement is not running and healthy yet; it stops within 4 min",
    'invalid mount config for type "bind": bind source path does not exist: /srv/data (on w1)',
    "the last backup is 90 min old; node w1 was down",
    "waiting for service shop_db, which does not exist",
    "starting container failed: unable to find user nobody2: no matching entries in passwd file",
    "no suitable node (1 node not available for new tasks): the label shoal.volumes=move keeps the task on node m1",
    "cannot reach https://ca.test:14000/dir: connection refused",
    *warn_about_manager_count(2),
    *warn_about_manager_count(4),
]
QUOTING = {
    "starting container failed: error while mounting volume '/v/_data': failed to mount local volume: mount //h/s:/v, "
    "data: username=u%hunter2: permission denied": "starting container failed: error while mounting volume '/v/_data': "
    "failed to mount local volume: <hidden> (permission denied)",
    'lego: Post "http://host/hunter2/present": connection refused': "lego: <hidden> (connection refused)",
    "No such image: shop:1 (pull access denied for shop)": "No such image: shop:1 (<hidden> (pull access denied))",
    "restic backup failed: hunter2; there is no copy yet": "restic backup failed: <hidden>; there is no copy yet",
    "background task prober/probes has failed once: hunter2": "background task prober/probes has failed once: <hidden>",
    "hunter2: node w1 is down": "<hidden>",
}


@pytest.mark.parametrize("text", OWN)
def test_shoals_own_error_descriptions_are_not_hidden(text):
    assert hide_quotation(text) == text


@pytest.mark.parametrize(("text", "shown"), QUOTING.items())
def test_quoted_error_text_is_reduced_to_its_known_causes(text, shown):
    assert hide_quotation(text) == shown
    assert hide_quotation(shown) == shown  # the serving node and the manager both apply it


def test_no_form_of_quoted_error_text_reaches_readers():
    rng = random.Random(1)
    separators = [": ", "; ", ", ", " ", "=", ",,", "%", " (", '"', "\n", " / "]
    for _ in range(2000):
        pieces = [rng.choice(["hunter2", "hunter2", *OWN]) + rng.choice(separators) for _ in range(4)]
        opening = rng.choice(["", "starting container failed: ", "task: non-zero exit (1): ", "lego: "])
        assert "hunter2" not in hide_quotation(f"{opening}hunter2{rng.choice(separators)}{''.join(pieces)}")


def test_the_reason_of_an_unknown_check_counts_as_a_quotation():
    assert problem_reason("of-a-later-release/x", "hunter2") == "<hidden>"
    assert problem_reason("node-down/x", "it was stopped") == "it was stopped"
