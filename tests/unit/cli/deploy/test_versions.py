"""The versions in the names of secrets and configs."""

import hashlib

import pytest

from api.rules.labels.references import unkeyed_names
from api.types.swarm_views import SpecView, Version
from cli.swarm.deploy.model import Versioning, Workstation
from cli.swarm.deploy.translate.stack import translate

KINDS = pytest.mark.parametrize("kind", ["secret", "config"])


def spec_of(kind, data, **versioning):
    workstation = Workstation(
        read=lambda path: data,
        variable=lambda name: None,
        is_project_path=lambda path: False,
        copy_of=lambda path: None,
        is_manager=False,
        versioning=Versioning(salt=b"swarm", **versioning),
    )
    service = {"image": "app", f"{kind}s": [{"source": "f"}]}
    config = {"services": {"a": service}, f"{kind}s": {"f": {"name": "shop_f", "file": "f"}}}
    (file,) = translate("shop", config, workstation)[0].files
    return file.spec


def released_name(kind, data):
    """What 0.3.1 computes, and so what a reader can compute."""
    digest = hashlib.sha256(repr(("shop_f", [], "")).encode() + data).digest()
    if kind == "secret":
        digest = hashlib.scrypt(digest, salt=b"swarm", n=1 << 14, r=8, p=1)
    return f"shop_f-{digest.hex()[:12]}"


@KINDS
def test_a_name_depends_on_the_key_and_the_data(kind):
    names = [spec_of(kind, data, key=key).name for key in (b"one", b"other") for data in (b"a", b"b", b"a")]
    assert len({*names, released_name(kind, b"a")}) == 5


@KINDS
def test_an_earlier_name_stays_until_the_data_changes(kind):
    unkeyed = frozenset({(kind, released_name(kind, b"a"))})
    assert spec_of(kind, b"a").name == released_name(kind, b"a")
    assert spec_of(kind, b"a", key=b"key", unkeyed=unkeyed).name == released_name(kind, b"a")
    assert spec_of(kind, b"b", key=b"key", unkeyed=unkeyed).name == spec_of(kind, b"b", key=b"key").name


def test_only_earlier_names_are_listed():
    specs = [spec_of("config", b"a"), spec_of("config", b"a", key=b"key")]
    stored = [{"Name": spec.name, "Labels": spec.labels} for spec in specs] + [{"Name": "by-hand"}]
    views = [SpecView(id="", version=Version(index=1), created_at="", updated_at="", spec=spec) for spec in stored]
    assert unkeyed_names(views) == [released_name("config", b"a")]
