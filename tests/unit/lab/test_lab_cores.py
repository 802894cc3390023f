"""The lab's pure parts: which cgroup hierarchies hosts get, what a partition drops, what an image is made of."""

import io
import json
import tarfile

import pytest

from lab.cgroups import parse_mountinfo
from lab.cli import _sides
from lab.image import archive, build, digest
from lab.lab import Lab
from lab.network import address, cuts_between, hardware_address, ruleset
from lab.paths import LabError
from lab.sites import bridge_of, checked, filter_options
from lab.state import Cut, Distance

HYBRID = """\
30 24 0:27 / /sys/fs/cgroup/unified rw,nosuid shared:9 - cgroup2 cgroup2 rw,nsdelegate
31 24 0:28 / /sys/fs/cgroup/systemd rw,nosuid shared:10 - cgroup cgroup rw,xattr,name=systemd
32 24 0:29 / /sys/fs/cgroup/cpu,cpuacct rw,nosuid shared:11 - cgroup cgroup rw,cpu,cpuacct
33 24 0:30 / /sys/fs/cgroup/memory rw,nosuid - cgroup cgroup rw,memory
34 24 0:30 / /mnt/again rw,nosuid - cgroup cgroup rw,memory
35 24 0:31 / /tmp rw - ext4 /dev/vda rw
"""
UNIFIED = "29 23 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate,memory_recursiveprot\n"


def test_hybrid_cgroups_give_hosts_each_v1_hierarchy_once() -> None:
    found = {str(h.mount): h.options for h in parse_mountinfo(HYBRID)}
    assert found == {
        "/sys/fs/cgroup/systemd": ("name=systemd",),
        "/sys/fs/cgroup/cpu,cpuacct": ("cpu", "cpuacct"),
        "/sys/fs/cgroup/memory": ("memory",),
    }


def test_a_host_with_only_cgroup_v2_uses_it() -> None:
    (only,) = parse_mountinfo(UNIFIED)
    assert only.v2
    assert str(only.mount) == "/sys/fs/cgroup"


def test_a_partition_cuts_both_ways_by_default() -> None:
    assert cuts_between(["m1", "m2"], ["w1"]) == [Cut("m1", "w1"), Cut("m2", "w1"), Cut("w1", "m1"), Cut("w1", "m2")]
    assert cuts_between(["m1"], ["w1"], one_way=True) == [Cut("m1", "w1")]
    with pytest.raises(LabError, match="m1 is on both sides"):
        cuts_between(["m1"], ["w1", "m1"])


def test_the_ruleset_replaces_what_was_there_and_drops_only_the_cuts() -> None:
    text = ruleset([Cut("w1", "m1")])
    assert text.startswith("table bridge lab {}\ndelete table bridge lab\n")
    assert text.count("drop") == 1
    assert 'iifname "w1" oifname "m1" drop' in text
    assert "drop" not in ruleset([])


def test_a_partition_between_sites_filters_by_mac_address() -> None:
    """No bridge sees the ports of both."""
    text = ruleset([Cut("w1", "m1")], {"w1": "10.99.0.101", "m1": "10.99.0.11"})
    assert 'iifname "w1" ether daddr 02:99:0a:63:00:0b drop' in text
    assert 'oifname "m1" ether saddr 02:99:0a:63:00:65 drop' in text


def test_a_round_trip_between_two_sites_takes_four_lines() -> None:
    distance = Distance(round_trip_ms=150, jitter_ms=10, loss_percent=19)
    assert filter_options(distance) == ["-d", "37.5+2.5", "-l", "10.0000"], "0.9 of 0.9 come through"
    assert filter_options(Distance()) == ["-d", "0+0", "-l", "0.0000"]


def test_a_host_is_in_one_site_at_most() -> None:
    sites = checked([["m1", "w1"], [], ["m2"]], ["m1", "m2", "w1", "w2"])
    assert sites == (("m1", "w1"), ("m2",))
    assert [bridge_of(host, sites) for host in ("m1", "w1", "m2", "w2")] == ["site1", "site1", "site2", "lab0"]
    with pytest.raises(LabError, match="m1 is in two sites"):
        checked([["m1"], ["m1"]], ["m1"])
    with pytest.raises(LabError, match="no host m7"):
        checked([["m7"]], ["m1"])


def test_lab_addresses_never_collide() -> None:
    hosts = [address(role, n) for role in ("manager", "worker") for n in range(1, 81)]
    assert len({*hosts, "10.99.0.1", "10.99.0.250"}) == 162
    assert len({hardware_address(ip) for ip in hosts}) == 160
    with pytest.raises(LabError):
        address("worker", 81)


def test_sides_of_a_partition_from_the_command_line() -> None:
    assert _sides(["m1,w2", "/", "m2"]) == (["m1", "w2"], ["m2"])
    assert _sides(["m1/w1,w2"]) == (["m1"], ["w1", "w2"])
    for bad in (["m1"], ["/", "m1"], ["m1", "m2"]):
        with pytest.raises(LabError):
            _sides(bad)


@pytest.mark.parametrize("bad", ["", "a/b", "..", "x" * 25])
def test_a_lab_name_cannot_leave_its_directory(bad: str) -> None:
    with pytest.raises(LabError, match="not a lab name"):
        Lab(bad)


def test_the_image_is_reproducible_and_its_digests_agree() -> None:
    image = build()
    assert image == build()
    manifest = json.loads(image.manifest)
    assert manifest["layers"][0]["digest"] == digest(image.packed)
    assert json.loads(image.config)["rootfs"]["diff_ids"] == [digest(image.layer)]
    with tarfile.open(fileobj=io.BytesIO(archive(image, "busybox:latest"))) as tar:
        (entry,) = json.loads(tar.extractfile("manifest.json").read())  # type: ignore[union-attr]
        assert set(tar.getnames()) == {entry["Config"], "layer.tar", "manifest.json"}
