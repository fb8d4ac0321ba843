"""Helpers that build prometheus_client metric families, with the `raftsched_` prefix.

Gauges take plain numbers. Counters and histograms take `Series` (model/meters.py), the values recorded for one set of
labels.
"""

import heapq
from collections.abc import Mapping, Sequence
from itertools import accumulate

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily, Metric

from raftsched.model.meters import OTHER, Labels, Series

PREFIX = "raftsched_"


def gauge(name: str, text: str, value: float | None) -> Metric:
    """Builds a gauge without labels. If `value` is None, the gauge has no sample."""
    return gauges(name, text, (), {} if value is None else {(): value})


def gauges(name: str, text: str, labels: Sequence[str], values: Mapping[Labels, float]) -> Metric:
    family = GaugeMetricFamily(PREFIX + name, text, labels=labels)
    for its_labels, value in values.items():
        family.add_metric(its_labels, value)
    return family


def counter(name: str, text: str, value: int) -> Metric:
    return CounterMetricFamily(PREFIX + name, text, value)


def counters(name: str, text: str, labels: Sequence[str], values: Mapping[Labels, Series]) -> Metric:
    family = CounterMetricFamily(PREFIX + name, text, labels=labels)
    for its_labels, series in values.items():
        family.add_metric(its_labels, sum(series.buckets))
    return family


def histograms(name: str, text: str, labels: Sequence[str], values: Mapping[Labels, Series]) -> Metric:
    family = HistogramMetricFamily(PREFIX + name, text, labels=labels)
    for its_labels, series in values.items():
        bounds = [*(str(float(bound)) for bound in series.bounds), "+Inf"]
        family.add_metric(its_labels, list(zip(bounds, accumulate(series.buckets), strict=True)), series.sum)
    return family


def largest(counts: Mapping[str, int], limit: int, total: int) -> dict[Labels, float]:
    """Bounds label cardinality: keeps the `limit` largest counts, each labelled with its name.

    The rest of `total` gets the label "other".
    """
    named = {name: counts[name] for name in heapq.nlargest(limit, counts, counts.__getitem__) if name != OTHER}
    if rest := total - sum(named.values()):
        named[OTHER] = rest
    return {(name,): count for name, count in named.items()}
