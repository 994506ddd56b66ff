#!/usr/bin/env python3
"""Measures how near one shard comes to the limits of its machine, and prints a Markdown report.

Ringlog takes turns with two programs that do nothing else. `fio` writes directly to the disk, and
`iperf3` is a bare loop of `send` over loopback. The script needs both, two cores and a release
build. It takes about 6 minutes, and the disk space for 10 seconds at the disk's full speed.
"""

import json
import os
import platform
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import contextmanager
from pathlib import Path

TARGET = Path(__file__).resolve().parent.parent / "target"
BINARIES = Path(os.environ.get("RINGLOG_BINARIES", TARGET / "release"))
RINGLOG = BINARIES / "ringlog"
LOADGEN = BINARIES / "ringlog-loadgen"
ROUNDS = 5
SECONDS = 10
SERVER_CPU, CLIENT_CPU = 0, 1
# Each workload, and the bare program that shows its limit.
LIMITS = {"bulk": "fio", "keyed": "fio", "replay": "iperf3"}


def output_of(*command):
    words = map(str, command)
    return subprocess.run(list(words), check=True, stdout=subprocess.PIPE, text=True).stdout


@contextmanager
def server(*command, ready):
    """Runs a server, and enters the block once the server has printed the word `ready`."""
    with tempfile.NamedTemporaryFile("w+") as log:
        process = subprocess.Popen(list(map(str, command)), stdout=log, stderr=log)
        try:
            while ready not in Path(log.name).read_text():
                if process.poll() is not None:
                    sys.exit(f"{command[0]} has exited:\n{Path(log.name).read_text()}")
                time.sleep(0.1)
            yield
        finally:
            process.terminate()
            process.wait()


def measure_workload(workload, folder):
    """Runs the README's commands for a million messages, with any workload."""
    with server(RINGLOG, "--shards=1", f"--cpus={SERVER_CPU}", "--data-dir", folder, ready="serving"):
        options = [f"--duration={SECONDS}", f"--cpus={CLIENT_CPU}", "--sync-disks", "--json"]
        report = json.loads(output_of(LOADGEN, "run", workload, *options))
    # The broker can leave a backlog in the page cache, and `fio` cannot. If the disk has fallen
    # behind, the sustained rate is what it could have followed.
    sustained_share = report["sustained_rate"] / report["messages_per_second"]
    report["megabytes_per_second"] *= sustained_share
    return report


def measure_fio(folder):
    """The MB/s of direct writes to a new file, with 16 writes of 1 MiB in flight."""
    options = ["--name=disk", f"--directory={folder}", f"--cpus_allowed={SERVER_CPU}"]
    options += ["--ioengine=io_uring", "--direct=1", "--rw=write", "--bs=1M", "--iodepth=16"]
    # The size is only a limit that no run reaches. Like a segment, the file is never overwritten.
    options += ["--size=1T", "--fallocate=truncate", f"--runtime={SECONDS}"]
    report = json.loads(output_of("fio", "--output-format=json", *options))
    return report["jobs"][0]["write"]["bw_bytes"] / 1e6


def measure_iperf3():
    """The MB/s that a server sends over as many connections as `replay` has consumers."""
    with server("iperf3", "--server", "--forceflush", f"--affinity={SERVER_CPU}", ready="listening"):
        options = ["--reverse", "--parallel=4", "--length=1M", f"--time={SECONDS}", "--json"]
        options += [f"--affinity={CLIENT_CPU},{SERVER_CPU}"]
        report = json.loads(output_of("iperf3", "--client=127.0.0.1", *options))
    return report["end"]["sum_received"]["bits_per_second"] / 8e6


def measure(name):
    """One run. Its result has `megabytes_per_second`, and for a workload the whole report."""
    print(f"  {name}", file=sys.stderr)
    # No run may pay for the writes and deletions of the one before it.
    os.sync()
    with tempfile.TemporaryDirectory(dir=TARGET) as folder:
        if name == "fio":
            return {"megabytes_per_second": measure_fio(folder)}
        if name == "iperf3":
            return {"megabytes_per_second": measure_iperf3()}
        return measure_workload(name, folder)


def with_range(values, form):
    return f"{statistics.median(values):{form}} ({min(values):{form}} to {max(values):{form}})"


def print_report(runs):
    rates = {name: [run["megabytes_per_second"] for run in runs[name]] for name in runs}
    print("# Ringlog and the limits of its machine\n")
    print("| workload | msg/s | p99, ms | sustained MB/s | the bare program | its MB/s | Ringlog's share |")
    print("|--|--|--|--|--|--|--|")
    for workload, program in LIMITS.items():
        cells = [
            workload,
            with_range([run["messages_per_second"] for run in runs[workload]], ",.0f"),
            with_range([run["latency"]["p99_us"] / 1000 for run in runs[workload]], ",.0f"),
            with_range(rates[workload], ",.0f"),
            program,
            with_range(rates[program], ",.0f"),
            with_range([own / bare for own, bare in zip(rates[workload], rates[program])], ".0%"),
        ]
        print(f"| {' | '.join(cells)} |")
    print(f"\nEach figure is the median of {ROUNDS} rounds of {SECONDS} s at full load, with their range.")
    print("A share compares the two runs of the same round. Ringlog's MB/s count only the records' batches.\n")
    version = output_of(RINGLOG, "--version").strip()
    tuning = Path("/proc/sys/vm/dirty_background_bytes").read_text().strip()
    print(f"{version} ran on {os.cpu_count()} CPUs with Linux {platform.release()}.")
    print(f"`vm.dirty_background_bytes` was {tuning}. The command was: perf/limits.py")


def main():
    # Each workload is next to its bare program.
    order = ["bulk", "fio", "keyed", "replay", "iperf3"]
    runs = {name: [] for name in order}
    for number in range(1, ROUNDS + 1):
        print(f"round {number} of {ROUNDS}", file=sys.stderr)
        for name in order:
            runs[name].append(measure(name))
        # This way, a machine that gets slower or faster affects all programs alike.
        order.reverse()
    print_report(runs)


if __name__ == "__main__":
    main()
