"""The manual as the product carries it: its pages, their search, and the built site."""
