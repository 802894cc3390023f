"""A response is given when what it tells is true: who acts on it at once finds it so."""

import io
import tarfile

import pytest

from tests.integration.shoald import Api

pytestmark = pytest.mark.root
ROUNDS = 10


def archive(name: str, data: bytes = b"x") -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as tar:
        member = tarfile.TarInfo(name)
        member.size = len(data)
        tar.addfile(member, io.BytesIO(data))
    return buffer.getvalue()


def test_an_attachment_ends_after_its_container(api: Api) -> None:
    for _ in range(ROUNDS):
        container = api.create("", "sh", "-c", "echo out; exit 3")
        with api.hijack("POST", f"/containers/{container}/attach", stream=1, stdout=1) as stream:
            api.ok("POST", f"/containers/{container}/start")
            assert stream.rest().endswith(b"out\n")
        state = api.inspect(container)["State"]
        assert (state["Status"], state["ExitCode"]) == ("exited", 3)


def test_wait_returns_when_the_container_exits_whatever_happens_next(api: Api) -> None:
    container = api.run("", "sh", "-c", "sleep 0.3; exit 4", host={"RestartPolicy": {"Name": "always"}})
    for _ in range(2):  # the second wait may come while it is between two runs
        assert api.ok("POST", f"/containers/{container}/wait") == {"StatusCode": 4}
    assert api.inspect(container)["State"]["Running"]


def test_top_does_not_list_the_runtimes_process(api: Api) -> None:
    for _ in range(ROUNDS):
        container = api.run("", "sleep", "100")
        processes = api.ok("GET", f"/containers/{container}/top")["Processes"]
        assert [row[-1] for row in processes] == ["sleep 100"]


def test_a_commit_succeeds_whatever_the_program_does(api: Api) -> None:
    for number in range(ROUNDS):
        container = api.run("", "sh", "-c", f"echo {number} >/f; usleep {number * 10_000}")
        made = api("POST", "/commit", container=container, repo="raced", pause=1)
        assert (made.status, made.value["Id"][:7]) == (201, "sha256:"), made.body
        api.ok("POST", f"/containers/{container}/wait")
    api.ok("DELETE", "/images/raced", force=1)


@pytest.mark.parametrize(
    ("created", "started", "framed"), [(True, False, True), (True, True, False), (False, True, False)]
)
def test_the_exec_start_request_chooses_the_output_format(api: Api, created: bool, started: bool, framed: bool) -> None:
    container = api.run()
    wish = {"AttachStdout": True, "Cmd": ["sh", "-c", "test -t 1 && echo tty || echo none"], "Tty": created}
    made = api.ok("POST", f"/containers/{container}/exec", wish)["Id"]
    body = api("POST", f"/exec/{made}/start", {"Tty": started}).body
    text = b"tty\r\n" if created else b"none\n"
    assert body == (b"\1\0\0\0\0\0\0" + bytes([len(text)]) + text if framed else text)


def test_container_lists_filter_by_state_and_ancestor_image(api: Api) -> None:
    first = api.run("first")
    ended = api.run("ended", "true")
    api.ok("POST", f"/containers/{ended}/wait")
    api.run("last")

    def names(**query: object) -> list[str]:
        return [item["Names"][0] for item in api.ok("GET", "/containers/json", **query)]

    assert names(filters={"since": ["first"]}) == ["/last"]
    assert names(filters={"since": ["first"]}, all=1) == ["/last", "/ended"]
    api.ok("POST", "/commit", container=first, repo="based")
    api.ok("POST", "/containers/create", {"Image": "based"}, name="above")
    assert names(filters={"ancestor": ["busybox"]}, all=1) == ["/above", "/last", "/ended", "/first"]
    assert names(filters={"ancestor": ["based"]}, all=1) == ["/above"]
    api.ok("DELETE", "/containers/above")
    api.ok("DELETE", "/images/based")


def test_files_are_copied_where_the_container_will_find_them(api: Api) -> None:
    container = api.create("", "cat", "f", WorkingDir="/work")
    assert api("PUT", f"/containers/{container}/archive", archive("f", b"copied\n"), path="/work/").status == 200
    api.ok("POST", f"/containers/{container}/start")
    api.ok("POST", f"/containers/{container}/wait")
    assert api("GET", f"/containers/{container}/logs", stdout=1).body.endswith(b"copied\n")


def test_a_copy_does_not_replace_files_that_the_engine_mounts(api: Api) -> None:
    container = api.run()
    before = api.exec(container, "cat", "/etc/hosts")[1]
    refused = api("PUT", f"/containers/{container}/archive", archive("hosts"), path="/etc")
    assert refused.status == 400
    assert "device or resource busy" in refused.message
    assert api("PUT", f"/containers/{container}/archive", archive("other"), path="/etc").status == 200
    assert api.exec(container, "cat", "/etc/hosts") == (0, before)


def test_a_filter_pattern_cannot_stall_the_daemon(api: Api) -> None:
    """With backtracking, the match would take centuries."""
    api.create("a" * 60 + "b")
    assert api.ok("GET", "/containers/json", all=1, filters={"name": ["^/?(a+)+$"]}) == []


def test_unreadable_credentials_are_ignored(api: Api) -> None:
    answer = api("POST", "/images/create", headers={"X-Registry-Auth": "{not base64"}, fromImage="127.0.0.1:9/x")
    assert "X-Registry-Auth" not in answer.body.decode()
