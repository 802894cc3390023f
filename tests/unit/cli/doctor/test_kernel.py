"""What a kernel lacks, by what it tells."""

from collections.abc import Iterable, Mapping

import pytest

from cli.host.doctor.findings import Level
from cli.host.doctor.kernel import FEATURES, Kernel, diagnose, has, read_modules, read_options

BUILT_IN = {feature.option: "y" for feature in FEATURES}
OVERLAY = FEATURES[0]


def kernel(
    options: Mapping[str, str] | None = None,
    present: Iterable[str] = (),
    loadable: Iterable[str] | None = None,
    *,
    seccomp: bool = True,
) -> Kernel:
    return Kernel("6.1", frozenset(present), frozenset(loadable) if loadable is not None else None, options, seccomp)


@pytest.mark.parametrize(
    ("found", "expected"),
    [
        (kernel({"OVERLAY_FS": "y"}), True),
        (kernel({"OVERLAY_FS": "m"}, loadable=["overlay"]), True),
        (kernel({"OVERLAY_FS": "m"}, loadable=["veth"]), False),
        (kernel({"OVERLAY_FS": "m"}), False),  # upgraded, and not rebooted
        (kernel({"OVERLAY_FS": "m"}, present=["overlay"]), True),
        (kernel({}, loadable=["overlay"]), False),
        (kernel(None, loadable=["overlay"]), True),
        (kernel(None, loadable=[]), False),
        (kernel(None), None),
    ],
)
def test_a_feature_is_there_if_it_is_built_in_or_can_be_loaded(found: Kernel, expected: bool | None) -> None:
    assert has(found, OVERLAY) is expected


def test_a_kernel_with_all_features_gets_one_line() -> None:
    (only,) = diagnose(kernel(BUILT_IN), in_swarm=True, encrypted=False)
    assert only.level is Level.OK


def test_a_kernel_with_unknown_configuration_is_no_fault() -> None:
    (only,) = diagnose(kernel(None), in_swarm=True, encrypted=False)
    assert only.level == Level.OK
    assert "cannot determine" in only.what


@pytest.mark.parametrize(("in_swarm", "level"), [(True, Level.FAULT), (False, Level.WARNING)])
def test_missing_vxlan_is_a_fault_only_in_a_swarm(in_swarm: bool, level: Level) -> None:
    (only,) = diagnose(kernel(BUILT_IN | {"VXLAN": "n"}), in_swarm=in_swarm, encrypted=False)
    assert only.level == level
    assert "VXLAN" in only.what
    assert "CONFIG_VXLAN" in only.hint


def test_esp_is_asked_for_with_encrypted_networks_only() -> None:
    found = diagnose(kernel(BUILT_IN), in_swarm=True, encrypted=True)
    assert ["ESP" in finding.what or "XFRM" in finding.what for finding in found] == [True, True]


def test_modules_that_went_with_an_upgrade_call_for_a_reboot() -> None:
    found = list(diagnose(kernel(dict.fromkeys(BUILT_IN, "m")), in_swarm=False, encrypted=False))
    assert len(found) == len(FEATURES)
    assert all("reboot" in finding.hint for finding in found)


def test_a_kernel_without_seccomp_is_a_fault() -> None:
    (only,) = diagnose(kernel(BUILT_IN, seccomp=False), in_swarm=False, encrypted=False)
    assert only.level == Level.FAULT
    assert "seccomp" in only.what


def test_kernel_config_and_module_lists_are_parsed() -> None:
    assert read_options("CONFIG_VETH=m\n# CONFIG_X is not set\nCONFIG_BRIDGE=y\n") == {"VETH": "m", "BRIDGE": "y"}
    dep = "kernel/net/nf-x.ko.xz: kernel/a.ko\nkernel/fs/overlayfs/overlay.ko:\n"
    assert read_modules(dep, "kernel/drivers/net/veth.ko\n") == {"nf_x", "overlay", "veth"}
