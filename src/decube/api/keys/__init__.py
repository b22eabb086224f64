"""The keys of the store over REST."""
