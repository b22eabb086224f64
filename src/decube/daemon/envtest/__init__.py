"""Stand-ins for the programs `etcd` and `kube-apiserver` that controller-runtime's envtest starts.

The process `etcd` has the store with its etcd port, and also runs the API server. The process
`kube-apiserver` only opens the port, and hands it over with its flags. So the API server's imports
overlap with envtest's wait for etcd, and it uses the store without a network. Objects survive a
restart of `kube-apiserver`, as they do with the real programs.
"""
