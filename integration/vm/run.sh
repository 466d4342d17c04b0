#!/usr/bin/env bash
# Boots the virtual machine under software emulation, with its console on standard output, until it powers off.
# Usage: run.sh DIR SECONDS [NIC]   (NIC is the value of qemu's -nic)
set -euo pipefail
dir=$1 seconds=$2
# `nice`: a guest's timers run in real time. With a fraction of a processor, health checks and polls would take most of it.
# `thread=single` leaves the other processors to other tests. With a thread for each CPU, a guest of QEMU 7.2 has also locked
# up while it loaded firewall modules, for which the kernel patches its running code.
# `norandmaps`: programs that are always mapped at the same addresses are translated only once. `cache=unsafe`: the disk is
# temporary, so nothing must be flushed. `tsc=reliable`: other clocks need a system call and a device access for each read.
exec timeout --kill-after=5 "$seconds" nice -n -10 setpriv --pdeathsig KILL qemu-system-x86_64 \
    -machine q35 -accel tcg,thread=single,tb-size=512 -cpu qemu64 -m 1536 -smp 2 -nographic -no-reboot -nic "${3:-none}" \
    -kernel "$dir/kernel/vmlinuz" -initrd "$dir/initrd.img" \
    -drive "file=$dir/root.img,if=virtio,format=raw,cache=unsafe" \
    -append "console=ttyS0 quiet panic=-1 cgroup_no_v1=all psi=1 mitigations=off norandmaps init_on_alloc=0 tsc=reliable"
