"""`raftsched cluster init`: writes the settings, certificates and tokens of a new, protected cluster."""
