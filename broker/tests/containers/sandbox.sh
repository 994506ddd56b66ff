#!/usr/bin/env bash
# Runs the Docker of a Debian system in namespaces of its own. engine.py installs that system in FOLDER/root.
#
#   sandbox.sh FOLDER start            runs the engine until it is stopped
#   sandbox.sh FOLDER run COMMAND...   runs a program in the sandbox, such as docker
#   sandbox.sh FOLDER stop             ends all its processes, and with them its mounts and its network
#
# The sandbox sees the repository, read-only, and FOLDER/shared, both at their usual paths. Its network has
# no way out, and it cannot change the kernel's global settings.
set -euo pipefail
self=$(realpath "$0")
repository=${self%/broker/tests/*}
folder=$1
root=$folder/root
address=10.93.0.1
controllers_v1=(cpu cpuacct cpuset memory devices freezer blkio pids systemd)

has_cgroup_v2() { [[ -e /sys/fs/cgroup/cgroup.controllers ]]; }

# Makes the control groups, and prints their paths.
make_groups() {
    local controller group name=ringlog-engine-$$
    if has_cgroup_v2; then
        mkdir -p "/sys/fs/cgroup/$name/programs"
        echo "/sys/fs/cgroup/$name"
        return
    fi
    for controller in "${controllers_v1[@]}"; do
        # The groups lie below the caller's own, whose limits therefore still apply.
        group=/sys/fs/cgroup/$controller$(sed -nE "s/^[0-9]+:(name=)?$controller://p" /proc/self/cgroup)/$name
        mkdir -p "$group/programs"
        case $controller in
            cpuset) cp "$group"/../cpuset.{cpus,mems} "$group" && cp "$group"/cpuset.{cpus,mems} "$group/programs" ;;
            # By default, a whole group gets only as much of a busy CPU as one process.
            cpu) echo 4096 >"$group/cpu.shares" ;;
        esac
        echo "$group"
    done
}

# join_groups CHILD: moves this process to that child of each group.
join_groups() {
    local group
    while read -r group; do echo $$ >"$group/$1/cgroup.procs"; done <"$folder/groups"
}

mount_groups() {
    local controller groups=$root/sys/fs/cgroup
    if has_cgroup_v2; then
        mount -t cgroup2 groups "$groups"
        return
    fi
    mount -t tmpfs groups "$groups"
    for controller in "${controllers_v1[@]}"; do
        mount --mkdir -t cgroup -o "${controller/systemd/none,name=systemd}" cgroup "$groups/$controller"
    done
}

change_root() {
    local name
    mount --bind "$root" "$root"
    mount --mkdir --bind -o ro "$repository" "$root$repository"
    mount --mkdir --bind "$folder/shared" "$root$folder/shared"
    mount --rbind /dev "$root/dev"
    mount -t proc proc "$root/proc"
    mount -t sysfs -o ro sys "$root/sys"
    mount -t tmpfs run "$root/run"
    mount_groups
    # What the sandbox writes to /var/lib, such as images and volumes, is deleted with this folder.
    mkdir -p "$folder/state"
    mount --bind "$folder/state" "$root/var/lib"
    for name in kernel vm fs; do mount --bind -o ro "$root/proc/sys/$name" "$root/proc/sys/$name"; done
    # A kubelet wants to set these, and gets plain files instead.
    for name in vm/overcommit_memory vm/panic_on_oom kernel/panic kernel/panic_on_oops; do
        cat "/proc/sys/$name" >"$root/run/${name#*/}"
        mount --bind "$root/run/${name#*/}" "$root/proc/sys/$name"
    done
    cd "$root"
    mkdir -p old
    pivot_root . old
    cd /
    hash -r
    umount --lazy /old
    mount --make-rshared /
}

make_network() {
    hostname machine
    echo "127.0.0.1 localhost machine" >/etc/hosts
    echo "nameserver $address" >/etc/resolv.conf
    ip link add eth0 type veth peer eth1
    ip address add "$address/24" dev eth0
    for link in lo eth0 eth1; do ip link set "$link" up; done
    ip route add default dev eth0
}

case $2 in
    start)
        make_groups >"$folder/groups"
        join_groups .
        exec unshare --cgroup "$self" "$folder" isolate
        ;;
    isolate)
        # In cgroup v2, a group whose children have limits may have no processes itself.
        join_groups programs
        exec unshare --net --mount --pid --uts --ipc --fork "$self" "$folder" init
        ;;
    init)
        # /proc is still that of the machine, so this is the id that the machine knows.
        read -r pid _ </proc/self/stat
        echo "$pid" >"$folder/pid"
        change_root
        make_network
        exec docker-init -- dockerd --host unix:///run/docker.sock --host "unix://$folder/shared/docker.sock"
        ;;
    run)
        join_groups programs
        exec nsenter --target "$(<"$folder/pid")" --all env --chdir "$repository" --unset DOCKER_HOST "${@:3}"
        ;;
    stop)
        pid=$(<"$folder/pid")
        if grep -qs ringlog-engine "/proc/$pid/cgroup"; then kill -KILL "$pid"; fi
        # A group can be deleted once its last process has ended.
        while read -r group; do
            until [[ ! -d $group ]] || find "$group" -depth -type d -delete; do sleep 0.2; done
        done <"$folder/groups"
        rm -rf "${folder:?}"/{pid,groups,state}
        ;;
esac
