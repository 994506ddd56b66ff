#!/usr/bin/env bash
# download.sh ARCH DEBIAN: unpacks Debian's packages for a virtual machine into the folder DEBIAN,
# unless it exists. ARCH is amd64 or arm64.
set -euo pipefail
arch=$1 debian=$2

if [[ ! -d $debian ]]; then
    rm -rf "$debian.unfinished"
    mkdir -p "$debian.unfinished"
    mmdebstrap --variant extract --architectures "$arch" \
        --include "linux-image-cloud-$arch,busybox-static,dmsetup,e2fsprogs,xfsprogs,btrfs-progs" \
        bookworm "$debian.unfinished" >&2
    mv "$debian.unfinished" "$debian"
fi
