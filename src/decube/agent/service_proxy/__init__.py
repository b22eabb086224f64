"""The equivalent of kube-proxy: load-balances connections to Services across their endpoints."""
