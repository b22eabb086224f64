"""Stores the cluster's images on each server; see design note 0074.

`directory` has the files and `records` the rows in the store. `service` handles requests, `copies`
fetches files from other servers, and `maintenance` repairs and collects.
"""
