"""The language of current Dockerfiles, by the classic way in: documents, mounts, flags of COPY and ADD."""

import json
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from tests.integration.shoald import APART, Api
from tests.support.dockerfile_language import context
from tests.support.waiting import DEADLINE_S

pytestmark = pytest.mark.root

FILES: dict[str, str] = {"a.txt": "a", "b.txt": "b", "dir/one.txt": "1", "dir/two.md": "2", "dir/sub/three.txt": "3"}


def build(api: Api, dockerfile: str, files: dict[str, str] = FILES, *, mtime: int = 0, **query: Any) -> str:
    """What the build writes; it must succeed."""
    answer = api("POST", "/build", context(dockerfile, files, mtime=mtime), **query)
    assert answer.status == 200, answer.body
    said = [json.loads(line) for line in answer.body.splitlines()]
    output = "".join(message.get("stream", "") for message in said)
    assert "error" not in said[-1], output + str(said[-1])
    return output


def refused(api: Api, dockerfile: str) -> str:
    answer = api("POST", "/build", context(dockerfile, FILES))
    last = json.loads(answer.body.splitlines()[-1])
    return str(last.get("error") or last["message"])


def test_copy_and_run_accept_heredocs(images: Api, tmp_path) -> None:
    said = build(
        images,
        """FROM busybox
ENV WHO=you
COPY <<EOF <<'two.txt' a.txt /d/
hi "$WHO" \\$x
EOF
hi $WHO
two.txt
RUN <<EOF
for file in /d/*; do
  echo "$file: $(stat -c %a $file) $(cat $file)"
done
EOF
RUN cat <<A - <<-B
 one
A
	two
	B
RUN <<EOF
#!/bin/cat
$WHO
EOF
""",
    )
    assert '/d/EOF: 644 hi "you" $x\n/d/a.txt: 644 a\n/d/two.txt: 644 hi $WHO\n' in said
    assert "two\n" in said
    assert "#!/bin/cat\n$WHO\n" in said
    on_host = tmp_path / "marker"
    build(images, f'FROM busybox\nCOPY <<"{on_host}" /d/\ntext\n{on_host}\nRUN grep text /d/marker')
    assert not on_host.exists()


def test_onbuild_triggers_with_heredocs(images: Api) -> None:
    build(images, "FROM busybox\nONBUILD RUN <<E\necho triggered\nE\nONBUILD COPY <<E /f\ntext\nE", t="base")
    said = build(images, "FROM base\nRUN cat /f")
    assert "triggered\n" in said
    assert "text\n" in said


def test_options_of_copy_select_the_files(images: Api) -> None:
    said = build(
        images,
        """FROM busybox AS base
RUN mkdir /src && echo x >/src/f && chown -R 7:8 /src
FROM busybox
COPY --chmod=u=rwX,go=rX --chown=5:6 --link dir /modes
COPY --exclude=*.md --exclude=sub dir /some
COPY --parents dir/./sub/*.txt a.txt /kept
COPY --parents **/*.md /deep/
COPY --from=busybox /bin/busybox /copy/
COPY --from=base /src /from
COPY --chmod=700 dir /above/private
RUN cd / && find modes some kept deep copy from -type f | sort | xargs stat -c '%n %a %u:%g'
RUN stat -c '%n %a %u:%g' /above /above/private
""",
    )
    found = [line for line in said.splitlines() if line.count(" ") == 2 and line.split()[0].count("/")]
    assert found == [
        "copy/busybox 755 0:0", "deep/dir/two.md 644 0:0", "from/f 644 0:0", "kept/a.txt 644 0:0",
        "kept/sub/three.txt 644 0:0", "modes/one.txt 644 5:6", "modes/sub/three.txt 644 5:6", "modes/two.md 644 5:6",
        "some/one.txt 644 0:0", "/above 755 0:0", "/above/private 700 0:0",
    ]  # fmt: skip


def test_arguments_that_every_build_has(images: Api) -> None:
    said = build(
        images,
        """ARG SUFFIX=${TARGETOS#l}
FROM --platform=$BUILDPLATFORM busybox AS made
ARG TARGETPLATFORM TARGETSTAGE SUFFIX BUILDOS
ENV FILE=/x/archive.tar.gz
RUN echo "[$TARGETPLATFORM $TARGETSTAGE $SUFFIX $BUILDOS $TARGETARCH]"
LABEL name=${FILE##*/} base=${FILE%.tar*} other=${FILE/x/y} need="${FILE:?no file}"
""",
        target="made",
        platform="linux/amd64",
        t="made",
    )
    assert "[linux/amd64 made inux linux ]" in said
    labels = images.ok("GET", "/images/made/json")["Config"]["Labels"]
    assert labels == {"name": "archive.tar.gz", "base": "/x/archive", "other": "/y/archive.tar.gz",
                      "need": "/x/archive.tar.gz"}  # fmt: skip
    assert "NONE: what a pity" in refused(images, 'FROM busybox\nENV A="${NONE:?what a pity}"')


def test_mounts_of_run_steps(images: Api) -> None:
    said = build(
        images,
        """FROM busybox AS other
RUN mkdir /o && echo other >/o/f && ln -s /o /link && ln -s /etc/passwd /out
FROM busybox
WORKDIR /w
RUN --mount=target=/all --mount=source=dir,target=rel,rw \\
    --mount=from=other,source=/link,target=/other --mount=from=other,source=/out,target=/passwd \\
    --mount=type=tmpfs,target=/t/m/p,size=1m \\
    cat /all/a.txt rel/one.txt /other/f; touch /all/x || echo refused; touch rel/new && ls rel; \\
    cmp /passwd /etc/passwd && df /t/m/p | tail -n1 | cut -d' ' -f1; touch /t/kept
RUN --mount=source=dir,target=/again ls /again; ls -A /w /t; ls -d /all /other /again /passwd
RUN --network=none ls /sys/class/net
""".replace("; ls -d /all /other /again /passwd", "; ls -d /all /other /passwd || true"),
        t="made",
    )
    assert "a1other\n" in said
    assert "refused\n" in said
    assert "new\none.txt" in said
    assert "tmpfs\n" in said
    rest = said.partition("/again; ")[2]
    assert "one.txt\nsub\ntwo.md\n" in rest, "what was written is gone"
    assert "/t:\nkept\n\n/w:\n" in rest, "the places of mounts are no part of the image"
    assert rest.count("No such file or directory") == 3
    assert "eth0" not in rest
    assert said.count("Using cache") == 0
    assert build(images, "FROM busybox\nRUN --mount=source=dir,target=/x true").count("Using cache") == 0
    changed = FILES | {"a.txt": "changed"}
    assert "Using cache" in build(images, "FROM busybox\nRUN --mount=source=dir,target=/x true", changed, mtime=9)
    changed = FILES | {"dir/one.txt": "changed"}
    assert "Using cache" not in build(images, "FROM busybox\nRUN --mount=source=dir,target=/x true", changed)


@pytest.mark.promise(
    "1.31/misc.df.response.BuilderSize", "1.38/misc.df.response.BuildCache", "1.31/images.build-prune.post",
    "1.39/misc.df.response.BuildCache[].Type",
)  # fmt: skip
def test_cache_mounts_persist_between_builds(images: Api) -> None:
    def cached() -> list[dict[str, Any]]:
        records = images.ok("GET", "/system/df")["BuildCache"]
        return [record for record in records if record["Type"] == "exec.cachemount"]

    images.ok("POST", "/build/prune", all=1)  # directories that clients of other tests brought count, too
    command = "echo $N >>/c/f; echo $(cat /c/f) $(stat -c %a:%u /c)"
    step = f"FROM busybox\nARG N\nRUN --mount=type=cache,target=/c{{}} {command}"
    assert "\n1 755:0" in build(images, step.format(""), buildargs={"N": "1"})
    assert "\n1 2 755:0" in build(images, step.format(",sharing=locked"), buildargs={"N": "2"})
    assert "\n3 700:5" in build(images, step.format(",uid=5,mode=0700"), buildargs={"N": "3"})
    assert "\n4 755:0" in build(images, step.format(",id=other"), buildargs={"N": "4"})
    assert sorted(record["Size"] for record in cached()) == [2, 2, 4]
    assert images.at("1.41").ok("GET", "/system/df")["BuilderSize"] == 8
    (used,) = (record for record in cached() if record["Size"] == 4)
    assert (used["UsageCount"], used["InUse"], used["Shared"]) == (2, False, False)
    assert used["Description"].startswith("cached mount /c from exec /bin/sh -c echo $N")
    pruned = images.ok("POST", "/build/prune", filters={"type": ["exec.cachemount"], "id": [used["ID"]]})
    assert pruned == {"CachesDeleted": [used["ID"]], "SpaceReclaimed": 4}
    assert images.ok("POST", "/build/prune", all=1)["SpaceReclaimed"] == 4
    assert cached() == []
    start = "FROM busybox\nRUN --mount=type=cache,target=/c,from=busybox,source=/etc ls /c"
    assert "passwd\n" in build(images, start)
    images.ok("POST", "/build/prune", all=1)


def test_the_classic_builder_refuses_secret_and_ssh_mounts_and_insecure_runs(images: Api) -> None:
    assert "secret key: the classic builder" in refused(images, "FROM busybox\nRUN --mount=type=secret,id=key true")
    assert "ssh default: the classic builder" in refused(images, "FROM busybox\nRUN --mount=type=ssh true")
    assert "only sandbox is" in refused(images, "FROM busybox\nRUN --security=insecure true")


def test_triggers_that_double_a_variable_end_at_a_limit(images: Api) -> None:
    build(images, "FROM busybox\nONBUILD ARG a=x\n" + "ONBUILD ARG a=$a$a\n" * 40, t="doubling")
    answer = images("POST", "/build", context("FROM doubling", {}), version="2")
    assert "its variables expand to more than 64 MiB" in answer.body.decode()


def test_a_build_requests_data_from_the_clients_session() -> None:
    with tempfile.TemporaryDirectory(prefix="solved-") as place:  # short: sockets lie in it
        argv = [*APART, sys.executable, "-m", "tests.integration.solved_builds", place]
        done = subprocess.run(argv, capture_output=True, text=True, timeout=DEADLINE_S)
    assert done.returncode == 0, done.stderr
    seen = json.loads(done.stdout)
    first, again = seen["first"], seen["second"]
    assert first["error"] is None
    output = {name.partition("]")[0][1:]: text for name, text, _ in first["steps"]}
    assert output["last 7/9"] == "common yes \n/owned/f 7:8\n/mine 5:6\n"
    assert output["last 8/9"] == "socket 9\nkey\n"
    assert output["last 9/9"] == "1\nnamed\na\n"
    assert not any(name.startswith("unneeded") for name in output)
    assert {end for _, _, end in first["steps"]} == {"done"}
    assert {end for name, _, end in again["steps"] if "FROM" not in name} == {"cached"}
    assert ["context", ["wanted/*"], ["other"]] in first["asked"]
    assert "UndefinedVar: Usage of undefined variable '$NOWHERE' (line 27)" in first["warnings"]
    assert [(name[:10], end) for name, _, end in seen["stage"]["steps"]] == [
        ("[left 1/2]", "done"),
        ("[left 2/2]", "done"),
    ]
    said = [text for _, text, _ in seen["several"]["steps"] if text]
    assert said == ["argument\n", "image\na\nb\n"], "the next stage begins with the image's variables"
    errors = {name: seen[name]["error"][1:] for name in ("command", "missing", "word", "secret", "lint")}
    assert errors == {
        "command": [2, 3, "CommandFailed"], "missing": [3, 3, "InvalidArgument"], "word": [2, 2, "BadLine"],
        "secret": [2, 2, "InvalidArgument"], "lint": [3, 3, "InvalidArgument"],
    }  # fmt: skip
    assert seen["command"]["error"][0].endswith("did not complete successfully: exit code: 3")
    assert seen["directory"]["error"] is seen["empty"]["error"] is None
    made = seen["platforms"]["images"]
    assert [(name, image["architecture"], image["config"]["Labels"]["for"]) for name, image in made.items()] == [
        ("linux/arm/v7", "arm", "linux/arm/v7"),
        ("linux/amd64", "amd64", "linux/amd64"),
    ]
    assert len({*map(str, (image["rootfs"] for image in made.values()))}) == 1, "the stage of the tool was built once"
    # The platform that announces a common step shows it as cached if the other one is faster (tests/FAULTS.md).
    assert sorted(name.partition("]")[0] for name, _, end in seen["platforms"]["steps"] if end != "cached") == [
        "[linux/amd64 stage-1 1/1", "[linux/amd64 tool 1/2", "[linux/amd64 tool 2/2", "[linux/arm/v7 stage-1 1/1",
    ]  # fmt: skip
    assert "can't run programs for linux/s390x: install an emulator" in seen["foreign"]["error"][0]
    ends = {end for name, _, end in seen["cached"]["steps"] if "FROM" not in name}
    assert (ends, seen["cached"]["warnings"]) == ({"cached"}, [])
    assert all("cache" not in name for name in seen["cached"]["names"])
    assert seen["permissions"]["steps"][-1][1] == (
        "/a 700 0\n/a/b 700 0\n/c 640 5\n/c/d 640 5\n/e 755 0\n/f 750 0\n/f/g 750 0\n"
    )
    (with_defaults,) = seen["defaults"]["images"].values()
    assert with_defaults["config"]["Labels"] == {"stage": "last"}
    assert with_defaults["created"].startswith("1970-01-02")
    assert seen["mounts"]["error"] is None
    assert sorted(text for _, text, _ in seen["mounts"]["steps"] if text) == ["[]\n", "a\n", "a\n", "made\n"]
    assert seen["collected"]["steps"][-1][1] == "s390x\ns390x\n", "`--from` takes an image for the build's platform"
    assert seen["replaced"]["error"] is None, "names of contexts come before stages and images"
    assert (seen["left"], seen["found"]) == ([], []), "no directory of a build stays, and no secret reaches a disk"


def test_concurrent_builds_share_their_steps(images: Api) -> None:
    steps = "FROM busybox\nRUN cat /proc/sys/kernel/random/uuid >/id; sleep 0.3\nRUN cat /id"
    with ThreadPoolExecutor(3) as threads:
        said = list(threads.map(lambda name: build(images, steps, t=name), ("one", "two", "three")))
    assert sum(text.count("Using cache") for text in said) == 4, "each step runs once, in any of the builds"
    assert len({images.ok("GET", f"/images/{name}/json")["Id"] for name in ("one", "two", "three")}) == 1
