"""Builds the release of the current commit, and uses each artifact outside the checkout. Publishes nothing."""

import argparse
import os
import shutil
import tempfile
from pathlib import Path

from tests.artifacts.build import UNRELEASED, Artifacts, build, obstacles, write_checksums
from tests.artifacts.installs import use_each
from tests.artifacts.version import ROOT, version_in
from tests.released.releases import output_of

_PROGRAMS = ("git", "go", "micromamba", "npm")


def main() -> None:
    version = version_in(ROOT)
    parser = argparse.ArgumentParser(prog=".ci/release", description=__doc__)
    parser.add_argument("--draft", action="store_true", help=f"accept a changelog that says {UNRELEASED!r}")
    parser.add_argument(
        "--into", type=Path, help="a new directory, from the clone's root (default: dist/VERSION or dist/VERSION-draft)"
    )
    given = parser.parse_args()
    into = given.into or Path("dist", f"{version}-draft" if given.draft else version)
    if missing := [name for name in _PROGRAMS if not shutil.which(name)]:
        raise SystemExit(f"install {', '.join(missing)}; see 'What the tests need' in CONTRIBUTING.md")
    if into.exists():
        raise SystemExit(f"{into} exists: remove it, or name another directory with --into")
    if found := obstacles(ROOT, is_draft=given.draft):
        raise SystemExit("\n".join(found))

    # The installed programs must see neither this checkout nor the settings for the user's own cluster.
    for name in [name for name in os.environ if name == "PYTHONPATH" or name.startswith("RAFTSCHED_")]:
        del os.environ[name]
    with tempfile.TemporaryDirectory() as temporary:
        scratch = Path(temporary)
        source, artifacts = scratch / "source", Artifacts(scratch / "artifacts", version)
        # A clone has none of the ignored files that earlier builds have left in the checkout.
        output_of("git", "clone", ROOT, source)
        print(f"building {version} from {output_of('git', 'rev-parse', 'HEAD', cwd=source).strip()}", flush=True)
        build(source, artifacts)
        shutil.rmtree(source)
        for passed in use_each(artifacts, scratch):
            print(f"ok: {passed}", flush=True)
        write_checksums(artifacts.directory)
        shutil.copytree(artifacts.directory, into)
    print(f"{(into / 'SHA256SUMS').read_text()}The release is in {into}.")


if __name__ == "__main__":
    main()
