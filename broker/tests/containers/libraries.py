"""Starts the image with the Kafka modules of Testcontainers. The programs are in the folder libraries.

Each program takes the image's name. For each way in which its library starts Kafka, it writes the name
of that way as a record, and prints the record that it reads back.
"""

import hashlib
import os
import shutil
from typing import NamedTuple

from checks import HERE, passed, require, run
from engine import CACHE, unfinished


class Library(NamedTuple):
    install: str
    start: str
    ways: list
    # Some libraries take the tag for a version of Confluent's image.
    tag: str = "latest"


LIBRARIES = {
    "java": Library("mvn --quiet dependency:copy-dependencies -DoutputDirectory=jars",
                    "java -cp jars/* Main.java", ["apache", "confluent"]),
    "python": Library("python3 -m venv venv && venv/bin/pip install --requirement requirements.txt",
                      "venv/bin/python main.py", ["default", "kraft"], tag="8.0.0"),
    "go": Library("go build -buildvcs=false -o main", "./main", ["default"]),
    "node": Library("npm ci --ignore-scripts", "node main.mjs", ["default"], tag="8.0.0"),
}
# The images of the libraries' own helpers are on the internet.
VARIABLES = {"TESTCONTAINERS_RYUK_DISABLED": "true", "TESTCONTAINERS_CHECKS_DISABLE": "true",
             "TESTCONTAINERS_HOST_OVERRIDE": "127.0.0.1"}


def installed(language):
    source = HERE / "libraries" / language
    digest = hashlib.sha256(b"".join(it.read_bytes() for it in sorted(source.iterdir())))
    folder = CACHE / f"{language}-{digest.hexdigest()[:16]}"
    if not folder.exists():
        with unfinished(folder) as draft:
            shutil.copytree(source, draft)
            run("sh", "-c", LIBRARIES[language].install, cwd=draft, timeout=None)
    return folder


def install():
    for language in LIBRARIES:
        installed(language)


def check(engine, *languages):
    for language in languages or LIBRARIES:
        library = LIBRARIES[language]
        image = f"ringlog-test:{library.tag}"
        engine.docker("tag", engine.image, image)
        try:
            read = run(*library.start.split(), image, cwd=installed(language), env=os.environ | VARIABLES)
        finally:
            engine.docker("rmi", "--force", image)
        require(read.split() == library.ways, f"{language} has read {read!r}")
        passed(f"Testcontainers for {language} writes and reads a record: {', '.join(library.ways)}")
