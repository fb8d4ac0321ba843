"""The limit on a process's open files. Each connection takes one, and many systems start a process with only 1,024."""

import logging
import resource

logger = logging.getLogger(__name__)

WANTED_OPEN_FILES = 65_536


def raise_open_files_limit() -> int:
    """Raises the soft limit as far as is wanted and allowed. Returns the number of files to count on."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = WANTED_OPEN_FILES if hard == resource.RLIM_INFINITY else min(hard, WANTED_OPEN_FILES)
    if soft != resource.RLIM_INFINITY and soft < wanted:
        try:
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
        except (OSError, ValueError) as error:
            logger.warning("the limit on open files stays at %d: %s", soft, error)
            return soft
    return wanted
