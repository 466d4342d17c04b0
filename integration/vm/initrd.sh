#!/usr/bin/env bash
# Builds the virtual machine's initramfs: busybox, the modules for the root disk and for networks of containers, and a
# script that switches to the disk.
# Usage: initrd.sh DIR INIT [ARGUMENT…]   (INIT runs as process 1 from the root disk)
set -euo pipefail
dir=$1
shift
version=$(cat "$dir/kernel/version")
initrd="$dir/initrd"
rm -rf "$initrd" && mkdir -p "$initrd"/{bin,proc,sys,dev,newroot,modules}
cp /bin/busybox "$initrd/bin/busybox"
order=""
networks='veth bridge vxlan nft_ct nft_nat nft_masq nft_numgen nft_fib_inet nft_chain_nat nft_reject_inet nf_conntrack_netlink'
# Machines from stock.sh load them on demand, as a real host does.
case ${SCENARIO:-} in
shell | pressure | docker) preloaded= ;;
*) preloaded="overlay $networks" ;;
esac
for module in virtio_pci virtio_blk virtio_net ext4 $preloaded; do
    while read -r verb path _; do
        [ "$verb" = insmod ] || continue
        name=$(basename "$path")
        # The emulated processor lacks the instructions that crc32c-intel uses.
        case " $order crc32c-intel.ko " in *" $name "*) ;; *) cp "$path" "$initrd/modules/$name" && order="$order $name" ;; esac
    done < <(modprobe -d "$dir/kernel" -S "$version" --show-depends "$module" 2>/dev/null)
done
cat >"$initrd/init" <<INIT
#!/bin/busybox sh
/bin/busybox mount -t proc proc /proc
/bin/busybox mount -t sysfs sysfs /sys
/bin/busybox mount -t devtmpfs dev /dev
for m in $order; do /bin/busybox insmod /modules/\$m || echo "insmod \$m failed"; done
/bin/busybox mount -t ext4 /dev/vda /newroot || { echo "no root disk"; /bin/busybox poweroff -f; }
/bin/busybox mount --move /proc /newroot/proc
/bin/busybox mount --move /sys /newroot/sys
/bin/busybox mount --move /dev /newroot/dev
exec /bin/busybox switch_root /newroot $*
INIT
chmod +x "$initrd/init"
(cd "$initrd" && find . | cpio -o -H newc --quiet) >"$dir/initrd.img"
rm -rf "$initrd"
