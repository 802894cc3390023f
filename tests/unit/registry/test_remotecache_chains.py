"""Records of steps: what is written is found, by any of the keys of its files."""

from worker.engine.remotecache.chains import Key, Link, Record, Records, Result, build_records

OLD, NEW = Result(1, "2021-01-01T00:00:00Z"), Result(2, "2022-01-01T00:00:00Z")


def test_either_cache_key_gives_a_hit() -> None:
    origin, content, other = (Key(f"sha256:{name}") for name in ("origin", "content", "other"))
    cache = Records(build_records({Key("sha256:step", [[Link(origin, "paths"), Link(content)], [Link(other)]]): NEW}))

    def found(*inputs: list[Link]) -> bool:
        return cache.find(Key("sha256:step", inputs)) is not None

    assert found([Link(origin, "paths")], [Link(other)])
    assert found([Link(Key("sha256:new"), "paths"), Link(content)], [Link(other)])
    assert not found([Link(origin)], [Link(other)]), "other paths of the same files"
    assert not found([Link(other)], [Link(content)])
    assert not found([Link(content)])
    assert cache.find(content) is None, "it has no files"


def test_the_newest_result_of_a_cache_key_is_used() -> None:
    key = Key("sha256:step")
    assert Records([Record(key.digest, [NEW]), Record(key.digest, [OLD])]).find(key) == NEW


def test_a_stage_of_thousands_of_steps() -> None:
    key = Key("sha256:base")
    for number in range(5000):
        key = Key(f"sha256:{number}", [[Link(key)]])
    assert Records(build_records({key: NEW})).find(key) == NEW
