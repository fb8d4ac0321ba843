"""Tests of the image, the compose file and the Helm chart in cluster/."""
