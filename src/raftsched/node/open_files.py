"""Raises the process's limit on open files. Each connection needs one, and many systems start with a limit of 1,024."""

import logging
import resource

logger = logging.getLogger(__name__)

WANTED_OPEN_FILES = 65_536


def raise_open_files_limit() -> int:
    """Raises the soft limit to WANTED_OPEN_FILES, or as far as allowed.

    Returns the number of files that the process can rely on.
    """
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = WANTED_OPEN_FILES if hard == resource.RLIM_INFINITY else min(hard, WANTED_OPEN_FILES)
    # macOS reports no hard limit, but refuses more than its setting kern.maxfilesperproc.
    while soft != resource.RLIM_INFINITY and soft < wanted:
        try:
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
        except (OSError, ValueError) as error:
            if (wanted := wanted // 2) <= soft:
                logger.warning("the limit on open files stays at %d: %s", soft, error)
                return soft
        else:
            break
    return wanted
