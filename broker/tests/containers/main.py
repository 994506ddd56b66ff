#!/usr/bin/python3
"""Tests the image, the compose files and the Helm chart without a container engine.

It needs root. `.ci/nightly containers` installs the other programs that it needs, and runs it.
With PERF_KEEP set, the containers' files and logs stay in target/perf.
"""

import argparse
import os
import shutil
import sys
import tempfile
from pathlib import Path

sys.dont_write_bytecode = True

import chart
import compose
import image
from engine import REPOSITORY, Engine, Failure

PARTS = {"image": image.check, "compose": compose.check, "chart": chart.check}


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--program", help="a ringlog program [default: those of `.ci/release archives`]")
    parser.add_argument("--parts", nargs="+", choices=PARTS, default=list(PARTS))
    arguments = parser.parse_args()
    if "PERF_CONTAINERS_INSIDE" not in os.environ:
        # When this process ends, the kernel removes its children, its mounts and its network.
        variables = {key: value for key, value in os.environ.items() if not key.lower().endswith("_proxy")}
        variables["PATH"] += f":{REPOSITORY}/perf/cache/tools/containers/bin"
        os.execvpe("unshare", ["unshare", "--net", "--mount", "--pid", "--mount-proc", "--kill-child",
                               sys.executable, *sys.argv], variables | {"PERF_CONTAINERS_INSIDE": "1"})
    os.umask(0o022)
    (REPOSITORY / "target/perf").mkdir(parents=True, exist_ok=True)
    work = Path(tempfile.mkdtemp(prefix="containers-", dir=REPOSITORY / "target/perf"))
    try:
        engine = Engine(work, *image.build(work, arguments.program))
        for part in arguments.parts:
            print(part, flush=True)
            PARTS[part](engine)
    except Failure as failure:
        for log in sorted(work.glob("*/container.log"), key=os.path.getmtime)[-3:]:
            print(f"--- {log.parent.name}", *log.read_text().splitlines()[-15:], sep="\n")
        sys.exit(f"FAILED: {failure}")
    finally:
        if "PERF_KEEP" not in os.environ:
            shutil.rmtree(work, ignore_errors=True)


if __name__ == "__main__":
    main()
