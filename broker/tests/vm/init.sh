#!/sbin/busybox sh
# The first process of the virtual machine of `cargo acceptance devices`. The kernel's command line
# sets DEVICE, the serial port CONTROL, and PORT, at which the host reaches the broker.
set -e
/sbin/busybox --install -s /bin
export PATH=/sbin:/bin
mount -t devtmpfs dev /dev
mount -t proc proc /proc
mount -t sysfs sys /sys
# A module for a feature that the emulated CPU lacks fails to load.
for module in /modules/*; do insmod "$module" || true; done
ip link set lo up
ip link set eth0 up
ip address add 10.0.2.15/24 dev eth0

disk=/dev/nvme0n1
until [ -b $disk ]; do sleep 1; done
case $DEVICE in
nvme | card) type=ext4 ;;
btrfs) type=btrfs ;;
integrity-*)
    type=${DEVICE#integrity-}
    # The broker uses a journal only on a disk with more than 1 GiB of free space.
    dmsetup create checked --noudevsync \
        --table "0 3145728 integrity $disk 0 4 D 2 internal_hash:crc32c block_size:4096"
    disk=/dev/dm-0
    # A block has no valid checksum before its first write.
    dd if=/dev/zero of=$disk bs=4M count=384 oflag=direct
    ;;
esac
"mkfs.$type" -q $disk
mount -t "$type" $disk /mnt

exec 3<>"/dev/$CONTROL"
stty -echo <&3
ulimit -n 20000
# The broker must not fall back to epoll unnoticed.
export RINGLOG_IO_BACKEND=io_uring
set +e

if [ "$DEVICE" = card ]; then
    # The send of a small reply ends long before its delivery. That of a large one stays in flight.
    echo 4096 786432 786432 >/proc/sys/net/ipv4/tcp_wmem
    ringlog --data-dir /mnt/data --memory 64M --listen 10.0.2.15:9092 --http-listen 0.0.0.0:8080 &
    # Each line on the second serial port names a counter of TCP, and is answered with its value.
    while read -r name <&3; do
        awk -v name="$name" '/^Tcp:/ { if (at) print $at; for (i = 2; i <= NF; i++) if ($i == name) at = i }' /proc/net/snmp >&3
    done
    exit
fi

# In the group "slow", the disk is slower than the producers, so the broker has a backlog.
mount -t cgroup2 cgroup /sys/fs/cgroup
echo +io >/sys/fs/cgroup/cgroup.subtree_control
mkdir /sys/fs/cgroup/slow
echo "$(cat "/sys/class/block/${disk#/dev/}/dev") wbps=200000" >/sys/fs/cgroup/slow/io.max

# Each line on the second serial port kills the broker, and is answered with its exit status.
while true; do
    # Without a journal, nearly every write to a segment meets an append.
    for flags in "--io auto" "--durability written" "--journal-size 0" "--durability synced" "--io-backend epoll --journal-size 0"; do
        # shellcheck disable=SC2086
        ringlog --data-dir /mnt/data --memory 256M --listen 0.0.0.0:9092 --http-listen 0.0.0.0:8080 \
            --advertised-host 127.0.0.1 --advertised-port "$PORT" $flags &
        [ "$flags" != "--io auto" ] || echo $! >/sys/fs/cgroup/slow/cgroup.procs
        read -r _ <&3
        kill -9 $!
        wait $!
        echo $? >&3
    done
done
