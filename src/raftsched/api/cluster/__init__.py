"""ClusterService: status, data verification, backups, membership changes and leadership transfer."""
