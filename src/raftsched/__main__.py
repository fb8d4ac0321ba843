"""`python -m raftsched` runs the `raftsched` command."""

from raftsched.cli.main import main

if __name__ == "__main__":
    main(prog_name="raftsched")
