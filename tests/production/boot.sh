#!/usr/bin/env bash
# Boots one host: boot.sh ROOT DISK CGROUP. hosts.py runs this as the first process of new namespaces.
set -euo pipefail
root=$1 disk=$2 cgroup=$3
echo 0 >"$cgroup/cgroup.procs"
cd "$root"

# Read-only, so that neither systemd nor the guide can change a setting of this machine's kernel.
mount -t sysfs -o ro sysfs sys
mount -t proc proc proc
mount --bind -o ro proc/sys proc/sys
# The limits of socket buffers, which the guide of 0.5.0 sets, are not per namespace.
mount -t tmpfs tmpfs proc/sys/net/core
touch proc/sys/net/core/{r,w}mem_max

mount -t tmpfs -o mode=755 tmpfs dev
for device in null zero full random urandom tty; do cp -a "/dev/$device" dev/; done
mkdir -p dev/pts var/lib/entangle
mount -t devpts -o newinstance,ptmxmode=666,mode=620,gid=5 devpts dev/pts
ln -s pts/ptmx dev/ptmx
mount --bind "$disk" var/lib/entangle

pivot_root . mnt
export PATH=/usr/sbin:/usr/bin:/sbin:/bin
umount --lazy /mnt
mount --make-rshared /

# A new host has a new SSH key.
[[ -f /etc/ssh/ssh_host_ed25519_key ]] || ssh-keygen -q -t ed25519 -N '' -f /etc/ssh/ssh_host_ed25519_key
exec env -i PATH="$PATH" container=entangle-test unshare --cgroup sh -ec '
    mount -t cgroup2 cgroup2 /sys/fs/cgroup
    exec setpriv --bounding-set=-sys_time,-sys_module,-sys_rawio,-sys_boot,-syslog,-audit_read,-wake_alarm /sbin/init'
