"""The hint for a full disk is about what has the space."""

from pathlib import Path
from types import SimpleNamespace

import pytest

from base.hostsocket import DOCKER
from daemon.features.hostchecks import fulldisk
from daemon.features.hostchecks.shortages import SERVICE_NAME_LABEL


def record(name, service=""):
    labels = {SERVICE_NAME_LABEL: service} if service else {}
    return SimpleNamespace(name=name, is_task=bool(service), config=SimpleNamespace(labels=labels))


@pytest.mark.parametrize(
    ("uses", "user", "advice"),
    [
        ([fulldisk.of_layer(record("web.1.a", "web"), 900)], "web", "run shoal restart web."),
        (
            [fulldisk.of_layer(record(f"web.{size}.a", "web"), size) for size in (60, 80, 70)],
            "web",
            f"{DOCKER} stop web.80.a",
        ),
        ([fulldisk.of_layer(record("tool"), 900)], "container tool", f"{DOCKER} rm -f tool"),
        (
            [fulldisk.of_log(record("web.1.a", "web"), Path("/c/a-json.log"), 900)],
            "the log of web",
            "-s 0 /c/a-json.log*",
        ),
        ([fulldisk.of_volume("rows", 900)], "volume rows", "shoal volume move"),
        ([fulldisk.of_build_cache(900)], "the build cache", f"{DOCKER} builder prune -a"),
        ([fulldisk.of_other_files(900, [], Path("/data"))], "other files of the host", "du -xh -d 3 /data "),
        ([], "unused images", f"{DOCKER} image prune -a"),
        ([*fulldisk.of_images(900, 0), fulldisk.of_volume("rows", 500)], "images in use", "shoal volume move"),
    ],
)
def test_the_hint_frees_what_the_reason_names_first(uses, user, advice):
    (finding,) = fulldisk.check_disk([*fulldisk.of_images(100, 100), *uses], {})
    assert finding.why.startswith(f"the largest users are {user} (")
    assert advice in finding.hint


def test_the_hint_is_not_about_a_service_whose_files_were_cleared():
    uses = [fulldisk.DiskUse("job", 1, "restart job"), fulldisk.DiskUse("web", 500, "restart web")]
    (finding,) = fulldisk.check_disk(uses, {"job": 510})
    assert finding.hint == "restart web"


def test_a_disk_with_room_has_no_finding():
    assert list(fulldisk.check_disk([], {})) == []
