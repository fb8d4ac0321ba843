"""The programs behind `.ci/version` and `.ci/release`. .ci/README.md has the release procedure."""
