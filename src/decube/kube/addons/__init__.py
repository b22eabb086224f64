"""The add-ons that come with DeCube, which commands install and the leader upgrades."""
