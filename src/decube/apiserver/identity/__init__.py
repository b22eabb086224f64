"""The cluster's PKI and tokens: the CA, certificates, service account tokens and join tokens.

The CA and the token key are derived from one secret, so all servers of a store share them.
"""
