"""The kinds HelmChart and HelmChartConfig. `definitions.yaml` is the add-on `charts`."""
