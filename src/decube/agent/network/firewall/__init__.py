"""Lets pod traffic pass the firewall of the host, such as ufw, firewalld or Docker's rules."""
