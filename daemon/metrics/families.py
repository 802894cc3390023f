"""Converts the daemon's counters to Prometheus metric families. Pure."""

from collections.abc import Mapping
from itertools import accumulate

from prometheus_client.core import HistogramMetricFamily
from prometheus_client.utils import floatToGoString

from base.histogram import DurationHistogram


def make_histogram(name: str, help_: str, durations: DurationHistogram) -> HistogramMetricFamily:
    """For a single kind of work."""
    family = HistogramMetricFamily(name, help_)
    family.add_metric([], _cumulative_buckets(durations), durations.total_s)
    return family


def make_histograms(
    name: str, help_: str, label: str, by_label: Mapping[str, DurationHistogram]
) -> HistogramMetricFamily:
    """Of several, by the label's value."""
    family = HistogramMetricFamily(name, help_, labels=[label])
    for value, durations in by_label.items():
        family.add_metric([value], _cumulative_buckets(durations), durations.total_s)
    return family


def _cumulative_buckets(durations: DurationHistogram) -> list[tuple[str, float]]:
    bounds = [*map(floatToGoString, durations.bounds_s), "+Inf"]
    return list(zip(bounds, accumulate(durations.counts), strict=True))
