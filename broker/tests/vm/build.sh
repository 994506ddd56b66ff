#!/usr/bin/env bash
# build.sh RINGLOG CACHE IMAGE: writes the files `kernel` and `initramfs` of a virtual machine into
# the folder IMAGE, and prints the kernel's version. The folder CACHE keeps Debian's kernel package.
set -euo pipefail
ringlog=$1 linux=$2/linux image=$3
root=$image/root

if [[ ! -d $linux ]]; then
    package=$(apt-cache depends linux-image-cloud-amd64 | sed -n 's/.*Depends: \(linux-image-.*\)/\1/p')
    (cd "$image" && apt-get download "$package") >&2
    mkdir -p "$linux.unfinished"
    dpkg --extract "$image"/*.deb "$linux.unfinished"
    depmod --basedir "$linux.unfinished" "${package#linux-image-}"
    mv "$linux.unfinished" "$linux"
fi
version=$(basename "$linux"/lib/modules/*)
cp "$linux/boot/vmlinuz-$version" "$image/kernel"

mkdir -p "$root"/{bin,sbin,dev,proc,sys,mnt,modules}
cp "$(dirname "$0")/init.sh" "$root/init"
cp "$ringlog" "$root/sbin/ringlog"
for program in busybox dmsetup mkfs.ext4 mkfs.xfs mkfs.btrfs; do
    cp "$(command -v "$program")" "$root/sbin"
done
# ldd fails for a static program.
{ ldd "$root"/sbin/* || true; } | sed -n 's|^\t[^/]*\(/[^ ]*\) .*|\1|p' | sort --unique |
    xargs cp --parents --target-directory "$root" /etc/mke2fs.conf

# The modules are numbered in the order in which they must be loaded.
modprobe --dirname "$linux" --set-version "$version" --show-depends --all \
    crc32c_generic virtio_pci virtio_net nvme dm_integrity ext4 xfs btrfs |
    awk '$1 == "insmod" && !seen[$2]++ { print 100 + NR, $2 }' |
    while read -r number module; do cp "$module" "$root/modules/$number-${module##*/}"; done

(cd "$root" && find . | busybox cpio -o -H newc) >"$image/initramfs"
echo "$version"
