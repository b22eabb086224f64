"""Tables for people, with the columns that kubectl shows."""
