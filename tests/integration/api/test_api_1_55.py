"""What API 1.52 to 1.55 add, and that responses keep what they remove."""

import io
import json
import tarfile
import time
from pathlib import Path

import pytest

from base.clock import parse_time
from tests.integration.cli import Cli
from tests.integration.shoald import Api, running
from tests.support.waiting import until

pytestmark = [pytest.mark.root, pytest.mark.api_version("1.55")]


@pytest.mark.promise(
    "1.52/containers.list.response.[].Health", "1.52/containers.stats.response.os_type",
    "1.52/containers.create.response.Warnings.PortBindings",
)  # fmt: skip
def test_containers_at_api_1_55(api: Api) -> None:
    plain = api.run()
    api.run(Healthcheck={"Test": ["CMD", "false"], "Interval": 10**7, "Retries": 1})

    def health() -> list[tuple[str, bool]]:
        found = [container["Health"] for container in api.ok("GET", "/containers/json")]
        return [(response["Status"], response["FailingStreak"] > 1) for response in found]

    until(lambda: health() == [("unhealthy", True), ("none", False)], what="failed checks")
    assert "Health" not in api.at("1.51").ok("GET", "/containers/json")[0]
    assert api.ok("GET", f"/containers/{plain}/stats", stream=0, **{"one-shot": 1})["os_type"] == "linux"
    assert api.inspect(plain)["NetworkSettings"]["IPAddress"], "docker-py's users read it"
    assert api.inspect(plain).keys() == api.at("1.51").inspect(plain).keys() | {"Storage"}
    body = {"Image": "busybox", "Cmd": ["true"], "HostConfig": {"PortBindings": {"80/tcp": []}}}
    assert "80/tcp" in api.ok("POST", "/containers/create", body)["Warnings"][0]


@pytest.mark.promise("1.52/containers.inspect.response.Storage")
def test_storage_beside_the_graph_driver(api: Api) -> None:
    container = api.create()
    shown = api.inspect(container)
    assert shown["Storage"] == {"RootFS": {"Snapshot": {"Name": shown["GraphDriver"]["Name"]}}}
    assert "Storage" not in api.at("1.51").inspect(container)


@pytest.mark.promise("1.54/containers.logs.query.format")
def test_logs_as_json(api: Api) -> None:
    host = {"LogConfig": {"Type": "json-file", "Config": {"labels": "tier"}}}
    container = api.run("", "sh", "-c", """echo 'a "b"'; echo é >&2""", host=host, Labels={"tier": "web"})
    api.ok("POST", f"/containers/{container}/wait")
    path = f"/containers/{container}/logs"

    response = api("GET", path, stdout=1, stderr=1, format="json")
    lines = {entry.pop("Source"): entry for entry in map(json.loads, response.body.splitlines())}
    stamp = api("GET", path, stdout=1, timestamps=1).body[8:].split()[0].decode()
    assert response.headers["content-type"] == "application/x-ndjson"
    assert parse_time(lines["stdout"].pop("Timestamp")) == parse_time(stamp)
    assert (lines["stdout"], lines["stderr"]["Line"]) == ({"Line": 'a "b"\n'}, "é\n")

    response = api("GET", path, headers={"Accept": "application/json-seq"}, stderr=1, details=1, follow=1)
    assert (response.headers["content-type"], response.body[:1]) == ("application/json-seq", b"\x1e")
    assert json.loads(response.body[1:])["Attrs"] == [{"Key": "tier", "Value": "web"}]

    assert api("GET", path, stdout=1, format="xml").status == 400
    assert api("GET", "/containers/absent/logs", stdout=1, format="json").status == 404
    plain = api("GET", path, stdout=1).body
    assert api("GET", path, headers={"Accept": "application/json, */*"}, stdout=1).body == plain
    assert api.at("1.53")("GET", path, stdout=1, format="json").body == plain
    assert api.at("")("GET", path, headers={"Accept": "application/x-ndjson"}, stdout=1).body == plain


@pytest.mark.promise("1.53/general.http2")
def test_buildx_builds_over_grpc_directly_on_the_api_socket(images: Api, tmp_path: Path) -> None:
    (tmp_path / "c").mkdir()
    (tmp_path / "c/Dockerfile").write_text("FROM scratch\nCOPY Dockerfile /copied\n")
    docker = Cli(images, tmp_path)
    docker("buildx", "create", "--name=direct", "--driver=remote", f"unix://{images.path}")
    docker("buildx", "build", "--builder=direct", "-o", str(tmp_path / "out"), str(tmp_path / "c"))
    assert (tmp_path / "out/copied").read_text().startswith("FROM scratch")


@pytest.mark.promise("1.52/misc.events.headers.Content-Type")
@pytest.mark.parametrize(
    ("accept", "kind", "start"),
    [
        ("*/*", "application/json", b"{"),
        ("application/json-seq", "application/json-seq", b"\x1e{"),
        ("application/json-seq;q=0.5, application/jsonl", "application/jsonl", b"{"),
        ("application/x-ndjson;q=0", "application/json", b"{"),
    ],
)
def test_events_at_api_1_55(api: Api, accept: str, kind: str, start: bytes) -> None:
    began = time.time()
    api.create()
    answer = api("GET", "/events", headers={"Accept": accept}, since=f"{began:.9f}", until=f"{time.time():.9f}")
    assert (answer.headers["content-type"], answer.body[: len(start)]) == (kind, start)
    assert json.loads(answer.body.lstrip(b"\x1e"))["status"] == "create"


@pytest.mark.promise("1.52/misc.df.response.ImageUsage", "1.52/misc.df.query.verbose")
def test_disk_usage_at_api_1_55(api: Api) -> None:
    api.ok("POST", "/volumes/create", {"Name": "unused"})
    ended = api.run("", "sh", "-c", "head -c 1000 /dev/zero | tee /v/f >/f", host={"Binds": ["used:/v"]})
    api.ok("POST", f"/containers/{ended}/wait")
    usage = api.ok("GET", "/system/df")
    assert usage["VolumeUsage"] == {"ActiveCount": 1, "TotalCount": 2, "TotalSize": 1000}
    assert usage["ContainerUsage"] == {"TotalCount": 1, "TotalSize": 1000, "Reclaimable": 1000}
    assert (usage["ImageUsage"]["ActiveCount"], usage["ImageUsage"]["TotalSize"]) == (1, usage["LayersSize"])
    verbose = api.ok("GET", "/system/df", verbose=1, type="container")
    assert verbose["ContainerUsage"]["Items"] == verbose["Containers"]
    assert "ImageUsage" not in verbose


@pytest.mark.promise("1.52/networks.inspect.response.Status")
def test_addresses_of_a_bridge_at_api_1_55(api: Api) -> None:
    pool = {"Subnet": "10.7.0.0/24", "IPRange": "10.7.0.16/28", "Gateway": "10.7.0.1"}
    api.ok("POST", "/networks/create", {"Name": "counted", "IPAM": {"Config": [pool]}})
    api.run(host={"NetworkMode": "counted"})
    subnets = api.ok("GET", "/networks/counted")["Status"]["IPAM"]["Subnets"]
    assert subnets == {"10.7.0.0/24": {"IPsInUse": 4, "DynamicIPsAvailable": 15}}


@pytest.mark.promise("1.55/containers.update.body.BlkioWeightDevice")
@pytest.mark.skipif(not Path("/dev/loop0").exists(), reason="needs a block device")
def test_update_changes_block_device_limits(api: Api) -> None:
    container = api.run()
    read = "cat /sys/fs/cgroup/io.max /sys/fs/cgroup/blkio/blkio.throttle.read_bps_device 2>/dev/null"

    def limited(version: str, value: object) -> bool:
        api.at(version).ok("POST", f"/containers/{container}/update", {"BlkioDeviceReadBps": value})
        found = "1234567" in api.exec(container, "sh", "-c", read)[1]
        assert found == bool(api.inspect(container)["HostConfig"]["BlkioDeviceReadBps"])
        return found

    limit = [{"Path": "/dev/loop0", "Rate": 1234567}]
    steps = [("1.54", limit), ("1.55", limit), ("1.55", None), ("1.55", [])]
    assert [limited(*step) for step in steps] == [False, True, True, False]
    absent = {"BlkioDeviceReadBps": [{"Path": "/dev/absent", "Rate": 1}]}
    assert api("POST", f"/containers/{container}/update", absent).status == 400


@pytest.mark.promise("1.52/images.get-one.query.platform.several", "1.55/images.attestations.get")
def test_platforms_and_attestations_at_api_1_55(images: Api, tmp_path: Path) -> None:
    api = images.at("1.55")
    (tmp_path / "c").mkdir()
    (tmp_path / "c/Dockerfile").write_text("FROM scratch\nARG TARGETARCH\nCOPY Dockerfile /$TARGETARCH\n")
    platforms = "--platform=linux/amd64,linux/arm64,linux/s390x"
    Cli(api, tmp_path)("build", platforms, "--provenance=true", "--load", "-t", "three", str(tmp_path / "c"))

    def query(*architectures: str) -> str:
        return "&".join(f'platform={{"os":"linux","architecture":"{architecture}"}}' for architecture in architectures)

    def architectures() -> list[str]:
        manifests = api.ok("GET", "/images/three/json", manifests=1)["Manifests"]
        return sorted(manifest["ImageData"]["Platform"]["architecture"] for manifest in manifests)

    (found,) = api.ok("GET", f"/images/three/attestations?statement=1&{query('s390x')}")
    assert found["PredicateType"] == found["Statement"]["predicateType"]
    assert "s390x" in found["Statement"]["subject"][0]["name"]
    assert [sorted(attestation) for attestation in api.ok("GET", "/images/three/attestations")] == [
        ["Descriptor", "PredicateType"]
    ]
    assert (
        api.ok("GET", "/images/three/attestations", type="other") == api.ok("GET", "/images/busybox/attestations") == []
    )
    assert api.at("1.54")("GET", "/images/three/attestations").status == 400

    whole, two = api("GET", "/images/three/get").body, api("GET", f"/images/three/get?{query('amd64', 's390x')}").body
    with tarfile.open(fileobj=io.BytesIO(two)) as archive:
        assert "blobs/" + found["Descriptor"]["digest"].replace(":", "/") in archive.getnames()
    for data, wanted, expected in ((two, "", ["amd64", "s390x"]), (whole, query("arm64", "s390x"), ["arm64", "s390x"])):
        api.ok("DELETE", "/images/three")
        assert b"Loaded image: three" in api("POST", f"/images/load?{wanted}", data).body
        assert architectures() == expected


@pytest.mark.promise("1.52/services.create.body.TaskTemplate.Resources.SwapBytes")
def test_swap_of_a_service_and_addresses_of_an_overlay() -> None:
    with running() as first:
        api = first.at("1.55")
        api.ok("POST", "/swarm/init", {"AdvertiseAddr": "127.0.0.1", "ListenAddr": "127.0.0.1"})
        api.ok("POST", "/networks/create", {"Name": "over", "Driver": "overlay"})

        def in_use() -> int:
            (subnet,) = api.ok("GET", "/networks/over")["Status"]["IPAM"]["Subnets"].values()
            return int(subnet["IPsInUse"])

        before, resources = in_use(), {"SwapBytes": 1 << 20, "MemorySwappiness": 0}
        task = {"ContainerSpec": {"Image": "busybox", "Args": ["sleep", "1d"]}, "Networks": [{"Target": "over"}]}
        refused = api("POST", "/services/create", {"Name": "swaps", "TaskTemplate": task | {"Resources": resources}})
        assert "no memory-limit" in refused.message
        limited = {"Resources": resources | {"Limits": {"MemoryBytes": 32 << 20}}}
        api.ok("POST", "/services/create", {"Name": "swaps", "TaskTemplate": task | limited})
        (container,) = until(lambda: api.ok("GET", "/containers/json") or None, what="a task")
        host = api.inspect(container["Id"])["HostConfig"]
        assert (host["MemorySwap"], host["MemorySwappiness"]) == (33 << 20, 0)
        assert in_use() == before + 2, "the task, and the virtual IP"
