# Generated from the .proto files by proto/generate.py. DO NOT EDIT!
from enum import StrEnum


class JobOrder(StrEnum):
    """The order of a list of jobs.

    * UNSPECIFIED: Means OLDEST.
    * NEXT_RUN: By the time at which jobs are due, jitter included. Jobs without a next run follow, oldest first. A job
      that fires or is changed between two pages moves in this order, so it may be listed twice or not at all.
    """

    __module__ = "raftsched.client.types.searches"

    UNSPECIFIED = "UNSPECIFIED"
    OLDEST = "OLDEST"
    NEWEST = "NEWEST"
    NEXT_RUN = "NEXT_RUN"
