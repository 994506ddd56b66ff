"""Runs the image with `docker run`: without options, with limits, and with bad input."""

from checks import REPOSITORY, Client, passed, require, require_size, run

HARDENED = ["--read-only", "--cap-drop=ALL", "--security-opt=no-new-privileges"]
FOR_THE_HOST = ["--publish=127.0.0.1:9092:9092", "--env=RINGLOG_ADVERTISED_HOST=127.0.0.1"]
HOST = Client("127.0.0.1:9092")


def make_certificate(folder, name):
    """Writes key.pem, and a certificate.pem for a name such as "DNS:kafka"."""
    run(*"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=trial -keyout key.pem "
         "-out certificate.pem -addext basicConstraints=CA:FALSE".split(), "-addext", f"subjectAltName={name}", cwd=folder)


def uses_io_uring(container):
    return "[io_uring]" in container.execute("ls", "-l", "/proc/1/fd").stdout


def plain(engine):
    with (engine.temporary("network") as network,
          engine.container(*HARDENED, "--network", network, "--network-alias=plain") as container):
        container.wait_until_healthy()
        status = container.execute("cat", "/proc/1/status").stdout
        for line in "Name:\tringlog", "Uid:\t9092", "CapEff:\t0000000000000000", "Seccomp:\t2":
            require(line in status, f"the process lacks {line!r}")
        require(not uses_io_uring(container), "the default filter allows io_uring")
        client = engine.client("plain:9092", network)
        client.write("trial", 1, "plain")
        client.require_records("trial", 1, ["plain"])
        for command, code in [("nc -z localhost 9092", 0), ("nc localhost 9092 -vzw 5", 0),
                              ("nc -z localhost 9", 1), ("nc -l 9092", 2)]:
            require(container.execute(*command.split()).returncode == code, f"{command} does not exit with {code}")
        done = container.execute("kafka-acls", "--list")
        require(done.returncode != 0 and "ringlog acl" in done.stderr, f"kafka-acls gives no advice: {done}")
        container.stop()
    passed("the image serves without any setting, as user 9092 and without io_uring")


def tuned(engine):
    seccomp = f"--security-opt=seccomp={REPOSITORY}/broker/deploy/seccomp.json"
    with engine.container(*HARDENED, *FOR_THE_HOST, seccomp, "--cpus=0.5", "--memory=1g") as container:
        container.wait_until_healthy()
        require(uses_io_uring(container), "seccomp.json does not allow io_uring")
        require_size(container.address(), shards=1, memory_mib=256)
        HOST.write("trial", 1, "tuned")
        HOST.require_records("trial", 1, ["tuned"])
        container.stop()
    passed("it uses io_uring under seccomp.json, sizes itself by the limits, and serves the host")


def readme(engine):
    [line] = [it for it in (REPOSITORY / "README.md").read_text().splitlines() if "docker run " in it]
    options, arguments = line.split("docker run ")[1].split(" ringlog ")
    with engine.container(*options.split(), arguments=arguments.split()) as container:
        container.wait_until_healthy()
        HOST.write("trial", 1, "hello")
        HOST.require_records("trial", 1, ["hello"])
    passed("the README's command serves the host")


def https(engine):
    make_certificate(engine.work, "DNS:localhost")
    keys = engine.work / "keys.pem"
    keys.write_text(run("cat", "key.pem", "certificate.pem", cwd=engine.work))
    with engine.container(f"--volume={keys}:/keys.pem:ro", "--env=KAFKA_SSL_KEYSTORE_LOCATION=/keys.pem",
                          "--env=RINGLOG_HTTP_LISTEN=https://0.0.0.0:9644") as container:
        container.wait_until_healthy()
        container.stop()
    passed("the health check also works when the HTTP port has TLS")


def require_refusal(engine, mount, options, advice):
    """The container must end with this advice, and leave the mounted files as they are."""
    def files():
        return engine.docker("run", "--rm", "--user=0", "--volume", mount, engine.image,
                             "find", mount.split(":")[1], "-mindepth", 1, "-printf", r"%p %s %C@\n")

    before = files()
    with engine.container("--volume", mount, *options) as container:
        code = container.exit_code()
        require(code == 1 and advice in container.log(), f"expected {advice!r}, found {code}: {container.log()}")
    require(files() == before, f"a refused start has changed {mount}")


def volumes(engine):
    """A compose file for Kafka has its volume at the place of Kafka's image, and often names no directory."""
    for target, data, user in [("/var/lib/kafka/data", "", 1000), ("/bitnami", "/kafka/data", 1001)]:
        with engine.temporary("volume") as volume:
            mount = f"{volume}:{target}"
            options = [*FOR_THE_HOST, "--volume", mount, "--user", user]
            with engine.container(*options, f"--env=KAFKA_LOG_DIRS={target}{data}") as container:
                container.wait_until_healthy()
                HOST.write("trial", 1, "before")
                container.stop()
            require_refusal(engine, mount, [], f'user: "{user}"')
            require_refusal(engine, f"{mount}:ro", ["--user", user], "mount a writable volume")
            with engine.container(*options) as container:
                container.wait_until_healthy()
                HOST.require_records("trial", 1, ["before"])
    require_refusal(engine, f"{engine.work}/made-by-docker:/var/lib/ringlog", [], "chown -R 9092")
    passed("it finds the volume of a Kafka image, and names the fix for one that it cannot write")


def memory(engine):
    with engine.temporary("volume") as volume:
        mount = f"{volume}:/var/lib/ringlog"
        # The limit that the refusal asks for must be enough to fill the cache many times.
        with engine.container(*FOR_THE_HOST, "--volume", mount, "--memory=64m", "--memory-swap=64m") as container:
            container.wait_until_healthy()
            records = 300_000
            run(*HOST.kcat, "-P", "-t", "trial", input=("x" * 1000 + "\n") * records)
            read = run(*HOST.kcat, "-C", "-t", "trial", "-e", "-q", "-f", ".")
            require(len(read) == records, f"{len(read)} of {records} records were read")
            container.stop()
        for limit in "16m", "48m":
            require_refusal(engine, mount, ["--memory", limit], "memory limit to at least 64 MiB")
        require_refusal(engine, mount, ["--memory=1g", "--env=RINGLOG_MEMORY=1G"], "at most --memory 992M")
    passed("it serves within the smallest memory limit, and names the fix for a smaller one")


CASES = {case.__name__: case for case in (plain, tuned, readme, https, volumes, memory)}


def check(engine, *cases):
    for case in cases or CASES:
        CASES[case](engine)
