"""Metrics of backups and standby copies, from the managers' store."""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from prometheus_client.core import GaugeMetricFamily, Metric

from api.types.objects import Service
from api.types.volumesets import VolumeSet
from base.clock import NS

if TYPE_CHECKING:
    from manager.store.view import View


def volume_metrics(view: View) -> Iterator[Metric]:
    def gauge(name: str, purpose: str) -> GaugeMetricFamily:
        return GaugeMetricFamily(name, purpose, labels=["service", "slot"])

    backed_up = gauge("shoal_volume_backup_timestamp_seconds", "The time of the last backup; 0 before the first")
    failed = gauge("shoal_volume_backup_failed", "Whether the last attempt at a backup failed")
    backup_freeze = gauge("shoal_volume_backup_freeze_seconds", "How long the last backup froze the task")
    copied = gauge("shoal_volume_standby_timestamp_seconds", "The time of the standby copy; 0 before the first")
    standby_freeze = gauge("shoal_volume_standby_freeze_seconds", "How long the last standby refresh froze the task")
    for service in view.all(Service):
        for number, slot in service.slots.items():
            if slot.backup is not None and not slot.removed_at:
                labels = [service.spec.name, str(number)]
                backed_up.add_metric(labels, slot.backup.taken_at / NS)
                failed.add_metric(labels, bool(slot.backup.error))
                backup_freeze.add_metric(labels, slot.backup.freeze_ns / NS)
    for volume_set in view.all(VolumeSet):
        for member in volume_set.members:
            if volume_set.standby is not None:
                copied.add_metric([member.service, str(member.slot)], volume_set.standby.taken_at / NS)
                standby_freeze.add_metric([member.service, str(member.slot)], volume_set.standby.freeze_ns / NS)
    yield from (family for family in (backed_up, failed, backup_freeze, copied, standby_freeze) if family.samples)
