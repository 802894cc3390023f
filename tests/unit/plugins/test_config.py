"""What a plugin says of itself: casing, both formats, what is refused, what it asks of the host, what users set."""

import json
from typing import Any

import pytest
from msgspec.structs import replace

from api.errors import InvalidArgument, NotSupported
from tests.support.plugin_config import IN_THE_WILD, LEAST, read
from worker.engine.plugins import settings
from worker.engine.plugins.config import check_supported, parse
from worker.engine.plugins.model import Overrides
from worker.engine.plugins.privileges import check_granted, required_privileges

FIRST_FORMAT = {
    "ManifestVersion": "v0",
    "Entrypoint": ["plugin-no-remove", "/data"],
    "Interface": {"Types": ["docker.volumedriver/1.0"], "Socket": "plugins.sock"},
    "Capabilities": ["CAP_NET_ADMIN"],
    "Devices": [{"Name": "device", "Path": "/dev/cpu_dma_latency", "Settable": ["path"]}],
    "Workdir": "/w",
}


def test_config_keys_are_case_insensitive() -> None:
    config = read(IN_THE_WILD)
    assert config.propagated_mount == "/mnt/volumes"
    assert config.linux.devices[0].path == "/dev/fuse"
    assert (config.mounts[0].source, config.mounts[0].settable) == ("/var/lib/docker/plugins/", ["source"])
    assert config.args.value == []
    upper = json.loads(json.dumps(IN_THE_WILD).replace('"propagatedmount"', '"PropagatedMount"'))
    assert parse(json.dumps(upper).encode()) == config


def test_the_oldest_config_format_is_read() -> None:
    config = read(FIRST_FORMAT)
    assert (config.work_dir, list(config.all_capabilities)) == ("/w", ["CAP_NET_ADMIN"])
    assert [device.path for device in config.all_devices] == ["/dev/cpu_dma_latency"]


@pytest.mark.parametrize(
    ("changes", "text"),
    [
        ({"entrypoint": []}, "Entrypoint is empty"),
        ({"entrypoint": "run"}, "Expected `array`"),
        ({"interface": {"types": [], "socket": "p.sock"}}, "Interface.Types is empty"),
        ({"interface": {"types": ["volumes"], "socket": "p.sock"}}, "'volumes' is not <prefix>.<capability>/<version>"),
        (
            {"interface": {"types": ["docker.volumedriver/1.0"], "socket": "../p.sock"}},
            "'../p.sock' is not a file name",
        ),
        ({"interface": {"types": ["docker.volumedriver/1.0"]}}, "'' is not a file name"),
        ({"workdir": "here"}, "WorkDir: 'here' is not an absolute path"),
        ({"propagatedmount": "/"}, "PropagatedMount"),
        ({"propagatedmount": "/a/../b"}, "PropagatedMount"),
        ({"mounts": [{"name": "m", "destination": "x"}]}, "Mounts: 'm' has no absolute destination"),
        ({"env": [{"name": "a=b"}]}, "Env: 'a=b'"),
    ],
)
def test_invalid_plugin_configs_are_refused(changes: dict[str, Any], text: str) -> None:
    with pytest.raises(InvalidArgument) as error:
        read(LEAST, **changes)
    assert text in error.value.message


@pytest.mark.parametrize("raw", [b"", b"[]", b"{", b"\xff", b"null"])
def test_malformed_config_documents_are_refused(raw: bytes) -> None:
    with pytest.raises(InvalidArgument, match="invalid plugin config"):
        parse(raw)


def test_unsupported_plugin_interfaces_and_network_types_are_refused() -> None:
    check_supported("p", read(LEAST))
    with pytest.raises(NotSupported, match=r"plugin p: interface docker\.networkdriver/1\.0 is not supported"):
        check_supported("p", read(LEAST, interface={"types": ["docker.networkdriver/1.0"], "socket": "p.sock"}))
    with pytest.raises(NotSupported, match="network type 'bridge'"):
        check_supported("p", read(LEAST, network={"type": "bridge"}))


def test_the_privileges_that_a_plugin_requests() -> None:
    assert required_privileges(read(LEAST)) == []
    asked = required_privileges(read(IN_THE_WILD, ipchost=True, pidhost=True, linux={"allowalldevices": True}))
    assert [(privilege.name, privilege.value) for privilege in asked] == [
        ("network", ["host"]),
        ("host ipc namespace", ["true"]),
        ("host pid namespace", ["true"]),
        ("mount", ["/var/lib/docker/plugins/"]),
        ("allow-all-devices", ["true"]),
    ]
    assert [(privilege.name, privilege.value) for privilege in required_privileges(read(FIRST_FORMAT))] == [
        ("device", ["/dev/cpu_dma_latency"]),
        ("capabilities", ["CAP_NET_ADMIN"]),
    ]


class TestSettings:
    def test_settings_override_the_defaults(self) -> None:
        config, nothing = read(IN_THE_WILD), Overrides()
        assert settings.effective_environment(config, nothing) == ["DEBUG=0"]
        wishes = ["DEBUG=a=b", "state.source=/elsewhere", "sshkey.source=/root/.ssh", "args=-v  --fast"]
        found = settings.apply_settings(config, nothing, wishes)
        assert settings.effective_environment(config, found) == ["DEBUG=a=b"]
        assert [mount.source for mount in settings.effective_mounts(config, found)] == ["/elsewhere", "/root/.ssh"]
        assert settings.effective_arguments(config, found) == ["-v", "--fast"]
        again = settings.apply_settings(config, found, ["DEBUG.value=1"])
        assert settings.effective_environment(config, again) == ["DEBUG=1"]
        assert [mount.source for mount in settings.effective_mounts(config, again)] == ["/elsewhere", "/root/.ssh"]

    def test_a_device_setting(self) -> None:
        config = read(FIRST_FORMAT)
        found = settings.apply_settings(config, Overrides(), ["device.path=/dev/zero"])
        assert [device.path for device in settings.effective_devices(config, found)] == ["/dev/zero"]

    @pytest.mark.parametrize(
        ("wish", "text"),
        [
            ("=1", "is not NAME=value"),
            ("OTHER=1", 'setting "OTHER" not found in the plugin configuration'),
            ("EMPTY=1", '"EMPTY" is not settable'),
            ("state.destination=/x", 'no part "destination"'),
            ("DEBUG.source=/x", 'no part "source"'),
        ],
    )
    def test_invalid_plugin_settings_are_refused(self, wish: str, text: str) -> None:
        with pytest.raises(InvalidArgument) as error:
            settings.apply_settings(read(IN_THE_WILD), Overrides(), [wish])
        assert text in error.value.message


def test_granted_privileges_must_equal_the_requested_ones() -> None:
    """All of it is compared, wherever in the list it stands; the order says nothing."""
    config = read(IN_THE_WILD, ipchost=True)
    asked = required_privileges(config)
    assert len(asked) > 2
    check_granted("p", config, asked[::-1])
    for at, privilege in enumerate(asked):
        less, changed = [*asked[:at], *asked[at + 1 :]], replace(privilege, value=["other"])
        for granted in (less, [*asked, privilege], [*less, changed], [changed, *less]):
            with pytest.raises(InvalidArgument, match="incorrect privileges"):
                check_granted("p", config, granted)
