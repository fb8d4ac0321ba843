"""One application for each system. It registers the schedules, and then serves until it is killed.

The peers' applications run in virtual environments of their own, which have neither raftsched nor its dependencies.
"""
