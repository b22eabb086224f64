#!/bin/bash
# Process 1 of a machine, in new namespaces: mounts its root and becomes systemd. See machines.py.
# boot.sh NAME BASE_ROOT DISK MEDIA CGROUP_CONTROLLERS [SHARED_DIRECTORY...]
set -eu
name=$1 base=$2 disk=$3 media=$4 controllers=$5
root=$disk/root

mount -t overlay overlay -o "lowerdir=$base,upperdir=$disk/upper,workdir=$disk/work" "$root"
cd "$root"
# containerd's own overlays cannot be stacked on another one.
for directory in containerd decube-containerd; do
  mkdir -p "$disk/var/$directory"
  mount --bind "$disk/var/$directory" "var/lib/$directory" --mkdir
done
mount --bind -o ro "$media" media
for shared in "${@:6}"; do
  mount --bind -o ro --mkdir "$shared" ".$shared"
done
echo "$name" > etc/hostname
echo "127.0.0.1 localhost $name" > etc/hosts
: > etc/resolv.conf
test -e "$disk/upper/etc/machine-id" || systemd-id128 new > etc/machine-id

# The kernel is that of the host: only the settings of the machine's network can be changed.
mount -t proc proc proc
mount --bind proc/sys proc/sys
mount --bind proc/sys/net proc/sys/net
mount -o remount,bind,ro proc/sys
if [ -e "$disk/boot-id" ]; then
  mount --bind -o ro "$disk/boot-id" proc/sys/kernel/random/boot_id
fi
mount -t sysfs -o ro sysfs sys
if [ -z "$controllers" ]; then
  mount -t cgroup2 cgroup2 sys/fs/cgroup
else
  mount -t tmpfs -o mode=755 cgroups sys/fs/cgroup
  for controller in $controllers; do
    mount --mkdir -t cgroup -o "${controller/systemd/none,name=systemd}" cgroup "sys/fs/cgroup/$controller"
  done
fi
mount -t tmpfs -o mode=755 run run
mount -t tmpfs -o mode=755 dev dev
cp -a /dev/{null,zero,full,random,urandom,tty} dev
# The agent adds the loop devices that it gets. They detach themselves with this mount namespace.
test ! -e /dev/loop-control || cp -a /dev/loop-control dev
mount --mkdir -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
ln -s pts/ptmx dev/ptmx
for unit in console-getty.service getty.target systemd-{binfmt,sysctl,pstore,modules-load,logind}.service timers.target; do
  ln -sf /dev/null "etc/systemd/system/$unit"
done

pivot_root . mnt
umount --lazy /mnt
mount --make-rshared /
exec env -i container=lab /lib/systemd/systemd --unit=multi-user.target
