"""Statements that came with an image from a registry."""

import json

import pytest

from worker.engine.images.attestations import Attached, statements_in


@pytest.mark.parametrize(
    "bad",
    [b'{"predicate":' + b"[" * 200_000 + b"]" * 200_000 + b"}", b'{"predicateType":"\xff"}'],
    ids=["nested", "not UTF-8"],
)
def test_an_undecodable_statement_is_skipped(bad):
    blobs = {"bad": bad, "good": b'{"predicateType":"sbom","predicate":{}}'}
    manifest = json.dumps({"layers": [{"digest": digest} for digest in blobs]}).encode()
    assert len(statements_in(Attached(blobs, manifest, {}))) == 1
