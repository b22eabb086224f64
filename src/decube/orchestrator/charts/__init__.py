"""Installs HelmCharts with Helm (design 0076). Without the add-on, only `activation` runs."""
