"""Backup credentials as people save them."""

import pytest

from api.errors import InvalidArgument
from api.rules.volumes.backups import (
    other_readings,
    parse_credentials,
    refuse_misread_password,
    refuse_password,
    ssh_destination,
)

KEY = "-----BEGIN OPENSSH PRIVATE KEY-----\nAAAA=\n-----END OPENSSH PRIVATE KEY-----\n"
TEXT = f"# shop\nexport RESTIC_PASSWORD='a b=c'\n\nSSH_KNOWN_HOSTS=nas ssh-ed25519 AAAA\n{KEY}"


@pytest.mark.parametrize(
    "content",
    [TEXT.encode(), TEXT.rstrip().encode(), TEXT.replace("\n", "\r\n").encode("utf-8-sig"), TEXT.encode("utf-16")],
)
def test_credentials_have_variables_a_key_and_known_hosts(content):
    assert parse_credentials(content) == ({"RESTIC_PASSWORD": "a b=c"}, KEY, "nas ssh-ed25519 AAAA\n", "")


@pytest.mark.parametrize("line", ["hunter2", "RESTIC_PASSWORD_COMMAND=hunter2", "LD_PRELOAD=hunter2"])
def test_malformed_credential_lines_are_refused_without_being_shown(line):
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


@pytest.mark.parametrize("login", ["https://key:ab/cd", "https://key:12/cd", "http://key:a/b@c", "key:ab/cd"])
@pytest.mark.parametrize("refuse", [refuse_password, refuse_misread_password])
def test_a_password_with_a_slash_is_refused_also_in_a_stored_location(refuse, login):
    with pytest.raises(InvalidArgument, match="has a user or password"):
        refuse(f"s3:{login}@host/bucket")


def test_a_password_that_restic_ignores_is_refused_only_in_a_new_location():
    refuse_misread_password(location := "s3:https://key:abcd@host/bucket")
    with pytest.raises(InvalidArgument, match="has a user or password"):
        refuse_password(location)


@pytest.mark.parametrize("host", ["host", "host:9000", "https://host", "https://host:9000", "http://[::1]:9000"])
def test_an_at_sign_in_a_path_is_no_password(host):
    assert refuse_password(f"s3:{host}/bucket/ann@home") is None


@pytest.mark.parametrize(
    ("value", "key", "password", "other_passwords"),
    [
        ("abc  # note", "abc", "abc  # note", ["abc"]),
        ('"abc" # note', "abc", '"abc" # note', ["abc"]),
        ("abc#def", "abc#def", "abc#def", []),
    ],
)
def test_a_comment_is_no_part_of_a_key_and_a_password_is_tried_both_ways(value, key, password, other_passwords):
    content = f"RESTIC_PASSWORD={value}\nAWS_ACCESS_KEY_ID={value}\n".encode()
    assert parse_credentials(content).variables == {"RESTIC_PASSWORD": password, "AWS_ACCESS_KEY_ID": key}
    assert [reading.variables["RESTIC_PASSWORD"] for reading in other_readings(content)] == other_passwords
