"""Builds the whole Dockerfile, with the stage that compiles.

To try it quickly, set CARGO_PROFILE_RELEASE_OPT_LEVEL=0.
"""

import os
import shutil
import subprocess

from checks import REPOSITORY, passed, require, run
from engine import CACHE, debian_with
from image import FOR_THE_HOST, HOST

# The Rust image is based on this release, whose glibc is older than that of the final image.
RELEASE = "bookworm"
COMPILER_IMAGE = f"ringlog-test-compiler:{RELEASE}"
TOOLCHAIN_IMAGE = "ringlog-test-toolchain"
IMAGE = "ringlog-test-compiled"
CONTEXT = CACHE / "toolchain"
# Takes the place of the Rust image. It has the crates too, because the engine may have no internet.
TOOLCHAIN = f"""
FROM {COMPILER_IMAGE}
COPY rust /usr/local
COPY crates /crates
COPY config.toml /.cargo/
"""


def compiler():
    return debian_with("compiler", ["gcc", "libc6-dev", "make"], RELEASE)


def install():
    compiler()
    shutil.rmtree(CONTEXT, ignore_errors=True)
    (CONTEXT / "rust").mkdir(parents=True)
    run("cp", "-a", "bin", "lib", CONTEXT / "rust", cwd=run("rustc", "--print", "sysroot").strip())
    config = run("cargo", "vendor", "--locked", "--manifest-path", REPOSITORY / "Cargo.toml", "crates", cwd=CONTEXT)
    (CONTEXT / "config.toml").write_text(config)
    profile = [f"ENV {key}={value}\n" for key, value in os.environ.items() if key.startswith("CARGO_PROFILE_RELEASE_")]
    (CONTEXT / "Dockerfile").write_text(TOOLCHAIN + "".join(profile))


def check(engine):
    engine.import_image(COMPILER_IMAGE, compiler())
    engine.docker("build", "--tag", TOOLCHAIN_IMAGE, CONTEXT, timeout=None)
    shutil.rmtree(CONTEXT)
    command = engine.build_command(f"--build-arg=TOOLCHAIN={TOOLCHAIN_IMAGE}", "--progress=plain", "--tag", IMAGE)
    require(subprocess.run(command).returncode == 0, "the Dockerfile does not build")
    with engine.container(*FOR_THE_HOST, image=IMAGE) as container:
        container.wait_until_healthy()
        HOST.write("trial", 1, "compiled")
        HOST.require_records("trial", 1, ["compiled"])
        require(container.execute("ringlog-loadgen", "--help").returncode == 0, "the load generator does not run")
        container.stop()
    engine.docker("rmi", IMAGE, TOOLCHAIN_IMAGE)
    passed("the Dockerfile compiles programs that serve")
