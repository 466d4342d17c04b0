# The layer that all images share: the C library, a shell, BusyBox and gosu.
# shellcheck shell=bash
add_packages base-passwd busybox dash gosu libc-bin netbase
cp usr/share/base-passwd/passwd.master etc/passwd
cp usr/share/base-passwd/group.master etc/group
ln -sf dash bin/sh
for applet in $(chroot . busybox --list); do
    [ -e "bin/$applet" ] || ln -s busybox "bin/$applet"
done
mkdir -p root run var
ln -s ../run var/run
install -d -m 1777 tmp var/tmp
