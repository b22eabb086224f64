"""The metrics of a manager have Prometheus' format, and are described."""

from __future__ import annotations

import re
from pathlib import Path

from prometheus_client.parser import text_string_to_metric_families
from tests.support.etcd_clusters.metrics import cluster_page

PAGE = Path(__file__).resolve().parents[4] / "docs/reference/metrics.md"


def test_prometheus_reads_the_page() -> None:
    families = {family.name: family for family in text_string_to_metric_families(cluster_page())}
    assert families["decube_cluster_healthy"].samples[0].value == 1
    assert families["decube_cluster_last_backup_timestamp_seconds"].samples[0].value > 1.7e9
    rejected = families["decube_cluster_gossip_frames_refused"].samples[0]
    assert (rejected.labels, rejected.value) == ({"reason": 'a "key"'}, 3)


def test_each_metric_is_described() -> None:
    rows = re.findall(r"^\| `(decube_cluster_\w+)` \| (\w+) \|", PAGE.read_text(), re.MULTILINE)
    found = dict(re.findall(r"^# TYPE (\w+) (\w+)$", cluster_page(), re.MULTILINE))
    assert dict(rows) == found
