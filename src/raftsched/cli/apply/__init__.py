"""`raftsched apply`: reads an application's files and brings them to the cluster."""
