"""Backup credentials as people save them."""

import pytest

from api.errors import InvalidArgument
from api.wire.backups import parse_credentials, ssh_destination

KEY = "-----BEGIN OPENSSH PRIVATE KEY-----\nAAAA=\n-----END OPENSSH PRIVATE KEY-----\n"
TEXT = f"# shop\nexport RESTIC_PASSWORD='a b=c'\n\nSSH_KNOWN_HOSTS=nas ssh-ed25519 AAAA\n{KEY}"


@pytest.mark.parametrize(
    "content",
    [TEXT.encode(), TEXT.rstrip().encode(), TEXT.replace("\n", "\r\n").encode("utf-8-sig"), TEXT.encode("utf-16")],
)
def test_variables_a_key_and_known_hosts(content):
    assert parse_credentials(content) == ({"RESTIC_PASSWORD": "a b=c"}, KEY, "nas ssh-ed25519 AAAA\n", "")


@pytest.mark.parametrize("line", ["hunter2", "RESTIC_PASSWORD_COMMAND=hunter2", "LD_PRELOAD=hunter2"])
def test_other_lines_are_refused_without_being_shown(line):
    with pytest.raises(InvalidArgument, match="line 8 ") as caught:
        parse_credentials(f"{TEXT}{line}".encode())
    assert "hunter2" not in caught.value.message


def test_the_password_is_required():
    with pytest.raises(InvalidArgument, match="no line RESTIC_PASSWORD"):
        parse_credentials(b"RESTIC_PASSWORD=\nAWS_ACCESS_KEY_ID=x")


@pytest.mark.parametrize(
    ("location", "destination"),
    [
        ("sftp:me@nas:/srv/backups", ("me@nas", 22)),
        ("sftp://me@[fd00::1]:2222//srv", ("me@fd00::1", 2222)),
        ("sftp:me@-oProxyCommand=x:/srv", None),
        ("sftp:me@nas -v:/srv", None),
    ],
)
def test_only_a_plain_user_and_host_reach_ssh(location, destination):
    assert ssh_destination(location) == destination
