#!/usr/bin/python3
"""Tests the image and the compose files in Docker, and the Helm chart in Kubernetes.

It needs root. `.ci/weekly containers` installs the other programs that it needs, and runs it.
It uses the machine's Docker if one runs, and otherwise a private one. The chart always needs the private one.
With PERF_KEEP set, the files of the run stay in perf/cache/containers/shared.
"""

import argparse
import contextlib
import functools
import importlib
import os
import shutil
import signal
import sys
from pathlib import Path

sys.dont_write_bytecode = True

from checks import REPOSITORY, Failure, require
from engine import NATIVE, SHARED, Engine, PrivateEngine

# Each part is a module with `check(engine, *cases)`. A private engine's network has no way out, so a part
# downloads what it needs in `install()`.
PARTS = ["image", "compose", "swap", "libraries", "release", "chart", "compiling"]


def run_parts(parts, programs, cleanup):
    require((programs / "ringlog").exists(), "Run `.ci/release archives` first, or give --programs.")
    work = SHARED / f"run-{os.getpid()}"
    work.mkdir()
    if "PERF_KEEP" not in os.environ:
        cleanup.callback(shutil.rmtree, work, ignore_errors=True)

    @functools.cache
    def open_engine(private):
        if private and not PrivateEngine.is_running():
            cleanup.callback(PrivateEngine.stop)
            PrivateEngine.start()
        return cleanup.enter_context((PrivateEngine if private else Engine)(programs, work))

    for name, *cases in parts:
        print(name, flush=True)
        part = importlib.import_module(name)
        if hasattr(part, "install"):
            part.install()
        engine = open_engine(private=name == "chart" or not Engine.is_running())
        with engine.as_host():
            part.check(engine, *cases)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("parts", nargs="*", metavar="PART[:CASE...]", default=PARTS,
                        help=f"any of {', '.join(PARTS)} [default: all]")
    parser.add_argument("--programs", type=Path, default=REPOSITORY / "target/image-files" / NATIVE,
                        help="a folder with ringlog and ringlog-loadgen [default: that of `.ci/release archives`]")
    parser.add_argument("--engine", choices=["start", "stop"],
                        help="only start or stop the private engine, which then serves all runs in between")
    arguments = parser.parse_args()
    parts = [it.split(":") for it in arguments.parts]
    for name, *_ in parts:
        if name not in PARTS:
            parser.error(f"there is no part {name}")
    os.umask(0o022)
    # No command may wait for the terminal, and `kill` must clean up as Ctrl-C does.
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    SHARED.mkdir(parents=True, exist_ok=True)
    try:
        if arguments.engine:
            getattr(PrivateEngine, arguments.engine)()
            return
        with contextlib.ExitStack() as cleanup:
            run_parts(parts, arguments.programs.resolve(), cleanup)
    except Failure as failure:
        sys.exit(f"FAILED: {failure}")


if __name__ == "__main__":
    main()
