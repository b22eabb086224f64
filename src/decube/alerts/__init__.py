"""Sends the problems of a cluster to mail, chat and webhooks."""
