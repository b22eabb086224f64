"""What commands and servers share about add-ons, and about the sites that `ingress` serves."""
