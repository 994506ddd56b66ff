#!/usr/bin/env bash
# build.sh DEBIAN RINGLOG IMAGE: writes the files `kernel` and `initramfs` of a virtual machine
# into the folder IMAGE, and prints the kernel's version. DEBIAN is the folder that download.sh made.
set -euo pipefail
debian=$1 ringlog=$2 image=$3
root=$image/root

version=$(basename "$debian"/lib/modules/*)
depmod --basedir "$debian" "$version"
cp "$debian/boot/vmlinuz-$version" "$image/kernel"

mkdir -p "$root"/{bin,sbin,dev,proc,sys,mnt,modules}
cp "$(dirname "$0")/init.sh" "$root/init"
cp "$ringlog" "$root/sbin/ringlog"
cp "$debian"/bin/busybox "$debian"/sbin/{dmsetup,mkfs.ext4,mkfs.xfs,mkfs.btrfs} "$root/sbin"
(cd "$debian" && cp --archive --parents etc/mke2fs.conf lib*/ld-linux* {,usr/}lib/*-linux-gnu/*.so.* "$root")

modules=(crc32c_generic virtio_pci virtio_net nvme dm_integrity ext4 xfs btrfs)
if [[ $version == *-amd64 ]]; then modules+=(vmxnet3); fi
# The modules are numbered in the order in which they must be loaded.
modprobe --dirname "$debian" --set-version "$version" --show-depends --all "${modules[@]}" |
    awk '$1 == "insmod" && !seen[$2]++ { print 100 + NR, $2 }' |
    while read -r number module; do cp "$module" "$root/modules/$number-${module##*/}"; done

(cd "$root" && find . | cpio -o -H newc) >"$image/initramfs"
echo "$version"
