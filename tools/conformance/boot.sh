#!/bin/bash
# Process 1 of a machine of the lab, in new namespaces. See machines.py.
# boot.sh NAME DISK ROLE CGROUP_V1_HIERARCHIES
set -eu
name=$1 disk=$2 role=$3 hierarchies=$4

# Writes to a directory of the host go to the machine's disk instead.
shadow() {
  mkdir -p "$disk/upper$1" "$disk/work$1"
  chmod --reference="$1" "$disk/upper$1"
  mount -t overlay overlay -o "lowerdir=$1,upperdir=$disk/upper$1,workdir=$disk/work$1" "$1"
}

hostname "$name"
ip link set lo up
mount -t tmpfs -o mode=755 run /run
shadow /etc
rm -f /etc/resolv.conf /etc/hosts
cp "$disk/resolv.conf" /etc/resolv.conf
printf '127.0.0.1\tlocalhost\n::1\tlocalhost\n' > /etc/hosts
rm -rf /etc/decube /etc/containerd /etc/cni
# Not overlays: containerd's own cannot be stacked on another one.
for directory in /var/lib /var/log; do
  mkdir -p "$disk$directory"
  mount --bind "$disk$directory" "$directory"
done

mount -t sysfs sysfs /sys
if [ -z "$hierarchies" ]; then
  mount -t cgroup2 cgroup2 /sys/fs/cgroup
  mkdir /sys/fs/cgroup/init
  echo $$ > /sys/fs/cgroup/init/cgroup.procs
  sed 's/[a-z_]\+/+&/g' /sys/fs/cgroup/cgroup.controllers > /sys/fs/cgroup/cgroup.subtree_control
else
  mount -t tmpfs -o mode=755 cgroups /sys/fs/cgroup
  for hierarchy in $hierarchies; do
    mount --mkdir -t cgroup -o "${hierarchy/systemd/none,name=systemd}" cgroup "/sys/fs/cgroup/$hierarchy"
  done
fi

# Pods with host paths must not change the host's files, nor the agent its kernel settings.
if [ "$role" = node ]; then
  for directory in /mnt /opt /var/tmp /tmp; do shadow "$directory"; done
  mount -o remount,bind,ro /
  # A pod in a user namespace can mount /proc only if an instance without covered parts exists.
  mount --mkdir -t proc proc /run/uncovered-proc
  mount --bind /proc/sys /proc/sys
  mount --bind /proc/sys/net /proc/sys/net
  mount -o remount,bind,ro /proc/sys
fi
mount --make-rshared /

echo "$disk" > /run/booted
while true; do sleep infinity & wait; done
