"""Starts the `raftsched` command, also as `python -m raftsched`."""

import gc

from raftsched.common.process_one import exit_at_sigterm


def run() -> None:
    """Runs the command line.

    Imports create only long-lived objects. Exempting them from garbage collection, during the import and at exit, saves
    about a sixth of a short command's run time.
    """
    exit_at_sigterm()
    gc.disable()
    from raftsched.cli.main import main

    gc.freeze()
    gc.enable()
    # On Windows, click would expand wildcards and variables in arguments, even in quoted ones.
    main(prog_name="raftsched", windows_expand_args=False)


if __name__ == "__main__":
    run()
