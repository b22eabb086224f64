"""Warnings about valid objects, which clients get in `Warning` headers. All are generators."""
