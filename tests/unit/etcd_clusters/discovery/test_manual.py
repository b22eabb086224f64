from __future__ import annotations

import re
from pathlib import Path

import msgspec
import yaml

from decube.etcd_clusters.discovery.discovery import open_discovery
from decube.etcd_clusters.discovery.settings import TYPES, DiscoverySettings, validate_settings

PAGE = Path(__file__).parents[4] / "docs/operate/cluster-discovery.md"


def test_the_examples_of_the_manual_are_valid_and_show_all_types() -> None:
    examples = re.findall(r"`(discovery: \{.+?\})`", PAGE.read_text())
    shown = set()
    for example in examples:
        settings = msgspec.convert(yaml.safe_load(example)["discovery"], DiscoverySettings)
        open_discovery(settings, 7980, {"DIGITALOCEAN_TOKEN": "of-no-worth"})
        shown.add(validate_settings(settings).type)
    assert shown == TYPES.keys()
