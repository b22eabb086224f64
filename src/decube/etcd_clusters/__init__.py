"""Runs real etcd clusters that bootstrap, heal and maintain themselves.

One manager runs on each machine (`manager.py`), next to its etcd member. The packages, from the
bottom up:

    etcd_api, process   call etcd through its JSON gateway; run it as a child process
    discovery, peers    find the other machines, and exchange member metadata by gossip
    pki, machine        this machine's certificates, state file, data directory and binaries
    backups, bootstrap  create and restore backups; start a new cluster or join one
    maintenance, admin  automatic changes, and changes that an administrator requests
    api, configuration  the manager's HTTP API; `cluster.yaml`
"""
