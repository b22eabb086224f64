"""`cluster.yaml` has each key once."""

from __future__ import annotations

import pytest

from decube.etcd_clusters.configuration.file import read_cluster_file
from decube.etcd_clusters.configuration.translation import translate
from decube.kit.errors import Invalid


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("dataDir: a\ndataDir: b", r'the key "dataDir" is there twice \(line 2, column 1\)'),
        ("dataDir: a\ndatadir: b", 'the key "dataDir" is there twice, once as "datadir"'),
        ("etcd: {binary: a, Binary: b}", 'the key "binary" is there twice, once as "Binary"'),
    ],
)
def test_a_repeated_key_is_rejected(text: str, reason: str) -> None:
    """The last one counted, so that a manager could use another directory than the file names."""
    with pytest.raises(Invalid, match=f"cluster.yaml.*{reason}"):
        read_cluster_file(text, "cluster.yaml")


def test_no_health_check_timeout_removes_a_member_at_once() -> None:
    options = translate(read_cluster_file("healthCheckTimeout: 0", "cluster.yaml")).options
    assert options.dead_after_s == 300
    with pytest.raises(Invalid, match="must not be negative"):
        translate(read_cluster_file("healthCheckTimeout: -5m", "cluster.yaml"))
