#!/usr/bin/env bash
# Boots the virtual machine with KVM on bare metal or else under software emulation, with its console on standard output, until it powers off.
# Usage: run.sh DIR [NIC]   (NIC is the value of qemu's -nic)
set -euo pipefail
dir=$1
# `nice`: a guest's timers run in real time. With a fraction of a processor, health checks and polls would take most of it.
# `thread=single` leaves the other processors to other tests. With a thread for each CPU, a guest of QEMU 7.2 has also locked
# up while it loaded firewall modules, for which the kernel patches its running code.
# `norandmaps`: programs that are always mapped at the same addresses are translated only once. `cache=unsafe`: the disk is
# temporary, so nothing must be flushed. `tsc=reliable`: other clocks need a system call and a device access for each read.
# A second CPU adds only interrupts and switches between the two, so a machine has one unless its scenario needs more.
# `transparent_hugepage=never`: the emulator is slow at clearing huge pages, and flushes its whole TLB for them.
cpus=$(<"$dir/cpus")
# Unoptimised code makes the emulator look up translated blocks all the time. Huge pages on the host speed that up.
export GLIBC_TUNABLES=glibc.malloc.hugetlb=1
# QEMU takes the first accelerator that opens. Inside another virtual machine, KVM can open and then hang the guest's kernel.
accelerators=(-accel 'tcg,thread=single,tb-size=1024')
if [ -w /dev/kvm ] && ! grep -qw hypervisor /proc/cpuinfo; then
    accelerators=(-accel kvm "${accelerators[@]}")
fi
exec nice -n -10 setpriv --pdeathsig KILL qemu-system-x86_64 \
    -machine q35 "${accelerators[@]}" -cpu qemu64 -m 1536 -smp "$cpus" -nographic -no-reboot -nic "${2:-none}" \
    -kernel "$dir/kernel/vmlinuz" -initrd "$dir/initrd.img" \
    -drive "file=$dir/root.img,if=virtio,format=raw,cache=unsafe" \
    -append "console=ttyS0 quiet panic=-1 cgroup_no_v1=all psi=1 mitigations=off norandmaps init_on_alloc=0 tsc=reliable transparent_hugepage=never"
