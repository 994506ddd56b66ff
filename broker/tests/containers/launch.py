"""Turns this process into a container's process. `engine.py` runs it inside the namespaces.

    launch.py start|exec SPECIFICATION COMMAND...

`start` also makes the mounts, and `exec` uses those of a container that runs.
"""

import errno
import json
import os
import platform
import resource
import socket
import subprocess
import sys

import seccomp

ARCHITECTURE = {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()]
# What a container usually inherits from systemd.
LOCKED_BYTES = 8 << 20


def make_mounts(root, mounts):
    def mount(*arguments):
        subprocess.run(["mount", *arguments], check=True)

    mount("--bind", "-o", "ro", root, root)
    mount("-t", "proc", "proc", root + "/proc")
    for source, target, mode in mounts:
        mount("--bind", "-o", mode, source, root + target)


def seccomp_filter(profile):
    """Translates a profile in the engines' format, for a process without capabilities."""
    rules = seccomp.SyscallFilter(seccomp.ERRNO(profile["defaultErrnoRet"]))
    for rule in profile["syscalls"]:
        only = rule.get("includes", {})
        if only.get("caps") or ARCHITECTURE not in only.get("arches", [ARCHITECTURE]):
            continue
        action = seccomp.ALLOW
        if rule["action"] != "SCMP_ACT_ALLOW":
            if rule.get("errnoRet", errno.EPERM) == profile["defaultErrnoRet"]:
                continue
            action = seccomp.ERRNO(rule.get("errnoRet", errno.EPERM))
        conditions = [
            seccomp.Arg(it["index"], getattr(seccomp, it["op"].removeprefix("SCMP_CMP_")),
                        it["value"], it["valueTwo"])
            for it in rule.get("args") or []
        ]
        for name in rule["names"]:
            if seccomp.resolve_syscall(seccomp.Arch.NATIVE, name) >= 0:
                rules.add_rule(action, name, *conditions)
    return rules


def main(action, path, *command):
    with open(path) as file:
        specification = json.load(file)
    if action == "start":
        make_mounts(specification["root"], specification["mounts"])
        socket.sethostname(specification["hostname"])
    rules = seccomp_filter(specification["seccomp"])
    locked = min(LOCKED_BYTES, resource.getrlimit(resource.RLIMIT_MEMLOCK)[1] % (1 << 64))
    resource.setrlimit(resource.RLIMIT_MEMLOCK, (locked, locked))
    environment = specification["environment"]
    # Python cannot import a module after the chroot, and the search of the PATH needs one.
    folders = os.get_exec_path(environment)
    os.chroot(specification["root"])
    os.chdir("/")
    user, group = specification["user"]
    os.setgroups(specification["groups"])
    os.setgid(group)
    os.setuid(user)
    program = next(filter(os.path.exists, (os.path.join(it, command[0]) for it in folders)))
    rules.load()
    os.execve(program, command, environment)


if __name__ == "__main__":
    main(*sys.argv[1:])
