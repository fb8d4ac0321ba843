"""Create or update by name: plans the changes that a request needs, and has them carried out."""
