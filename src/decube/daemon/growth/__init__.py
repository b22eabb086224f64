"""`store.backend: auto`: one server with the embedded store grows into an etcd cluster.

    server           resolves the settings, runs the server, and restarts it
    embedded_stage   the first server waits until two others are up
    conversion       its stopped store becomes the data of an etcd member
    cluster_stage    any server with an etcd member: waits for the cluster, and follows the list
    postgres_stage   an installed server on PostgreSQL, which only follows the list
    founder          keeps a second installation out of its database
    removal          `decube cluster remove`
    registry         the list of servers and the cluster secret, in the store and in files
    member           the settings and options of a server's etcd member

See docs/internals/design/0027-installations.md.
"""
