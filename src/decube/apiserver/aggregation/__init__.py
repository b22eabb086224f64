"""The aggregation layer, like kube-aggregator: the extension API servers behind APIServices."""
