"""ClusterService: status, verification, backups and changes of membership."""
