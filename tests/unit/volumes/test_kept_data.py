"""The volumes that a prune, a copy or an order of the leader must leave alone."""

import pytest

from api.errors import Conflict
from api.types.volumeidentity import OLD_COPY_LABEL, Claim, EmptyStart, Membership
from api.types.volumeorders import SetAsideOrder
from api.types.volumepeers import VolumeInfo
from api.types.volumesets import Member
from tests.support.volume_store import EventRecorder
from worker.engine.database.records import Records
from worker.engine.volumes.model import VolumeRecord
from worker.engine.volumes.store import VolumeStore
from worker.volumes.copies import STANDBY, Complete, Copies
from worker.volumes.jobs import is_old


@pytest.fixture
async def store(tmp_path):
    records = Records(tmp_path / "engine.db")
    await records.open()
    # -1 leaves the owner as it is, which needs no root.
    store = VolumeStore(records, tmp_path, EventRecorder(), owner=(-1, -1))
    await store.start_up()
    yield store
    await store.close()
    await records.close()


async def test_a_prune_of_all_volumes_keeps_an_old_copy(store):
    await store.ensure("unused", "", {}, {})
    await store.ensure("data.old", "", {}, {OLD_COPY_LABEL: "data"})
    report = await store.prune({"all": ["true"]})
    assert report.volumes_deleted == ["unused"]


async def test_a_standby_copy_that_no_order_names_becomes_a_volume(store):
    copies, copy_id = Copies(store), f"{STANDBY}set"
    (directory := copies.side_directory(copy_id) / "data").mkdir(parents=True)
    (directory / "rows").write_text("the last rows")
    await copies.mark_complete(copy_id, Complete(side="a", volumes=[VolumeInfo(name="data")]))
    await copies.retire_unused(copy_id)
    assert [(store.data(record.name) / "rows").read_text() for record in store.all()] == ["the last rows"]


@pytest.mark.parametrize("epoch", [4, 6], ids=["before its adoption", "after its adoption"])
async def test_no_member_starts_on_the_volume_of_another_one_whose_host_has_joined_again(store, epoch):
    await store.ensure("data", "", {}, {})
    (record,) = store.all()
    await store.set_claim(record, Claim(set_id="other", members=[Member(service="db", slot=1)], epoch=epoch))
    with pytest.raises(Conflict, match="has the data of another member"):
        await store.set_aside_replaced("data", "db", EmptyStart(since=5, other_sets=["other"]))
    assert [record.name for record in store.all()] == ["data"]


def test_an_outdated_order_does_not_set_the_current_volume_aside():
    """Managers that were restored from a backup repeat the orders of that time."""

    def claimed_at(epoch):
        return VolumeRecord(name="data", generation=1, claim=Claim(set_id="set", members=[], epoch=epoch))

    order = SetAsideOrder(id="order", volumes=["data"], generation=5)
    assert is_old(claimed_at(4), order)
    assert not is_old(claimed_at(5), order), "the current volume counts as an old copy"


@pytest.mark.parametrize(("group", "is_set_aside"), [("ours", True), ("theirs", False)])
async def test_a_replacement_recognizes_a_volume_from_before_a_rename(store, group, is_set_aside):
    await store.ensure("data", "", {}, {})
    (record,) = store.all()
    owner = Member(service="earlier", slot=1)
    await store.set_claim(record, Claim(set_id="old", members=[owner], membership=Membership(group=group, owner=owner)))
    await store.set_aside_replaced("data", "db", EmptyStart(since=5, group="ours"))
    assert [record.name.startswith("data.old-member-") for record in store.all()] == [is_set_aside]
