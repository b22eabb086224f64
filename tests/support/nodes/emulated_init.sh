#!/bin/busybox sh
# Process 1 of an emulated machine: mounts its root and becomes systemd. See emulated_machine.py.
set -eu
/bin/busybox --install -s /bin
mount -t proc proc /proc
for module in /modules/*; do insmod "$module"; done

# The overlay keeps all writes in memory. Other overlays, such as containerd's, cannot be stacked on it.
share() { mkdir -p "$2" && mount -t 9p -o "trans=virtio,version=9p2000.L,msize=512000,$3" "$1" "$2"; }
memory() { mkdir -p "$1" && mount -t tmpfs -o mode=755 tmpfs "$1"; }
share host /host ro,cache=loose
memory /changes
mkdir /changes/upper /changes/work /new
mount -t overlay -o lowerdir=/host,upperdir=/changes/upper,workdir=/changes/work overlay /new
for directory in run var/lib/containerd var/lib/decube-containerd var/lib/decube var/lib/kubelet etc/cni etc/containerd etc/decube; do
  memory "/new/$directory"
done
share shared "/new$SHARED" cache=none
mkdir -p /new/usr/lib/modules
mount --bind "/host$KERNEL/lib/modules" /new/usr/lib/modules

rm -f /new/etc/hostname /new/etc/hosts /new/etc/resolv.conf /new/etc/machine-id /new/.dockerenv
echo emulated > /new/etc/hostname
echo "127.0.0.1 localhost" > /new/etc/hosts
: > /new/etc/resolv.conf
ip address add "$ADDRESS/24" dev eth0
ip link set eth0 up
ip route add default via "$GATEWAY"

# None of the host's units and generators run.
units=/new/run/units
mkdir $units
for target in sysinit basic shutdown; do echo "[Unit]" > $units/$target.target; done
cat > $units/commands.service <<'END'
[Service]
ExecStart=/bin/bash /run/commands.sh
KillMode=process
Environment=HOME=/root
StandardOutput=file:/dev/console
END
cat > /new/run/commands.sh <<'END'
exec 3<>/dev/ttyS1
stty raw -echo <&3
echo ready >&3
while read -r script <&3; do
  bash -e "$script" </dev/null >"$script.out" 2>&1 3>&-
  echo $? >&3
done
END
export SYSTEMD_UNIT_PATH=/run/units:/run/systemd/transient:/run/systemd/system.control:/run/systemd/system
export SYSTEMD_GENERATOR_PATH=/nonexistent SYSTEMD_ENVIRONMENT_GENERATOR_PATH=/nonexistent
exec switch_root /new /lib/systemd/systemd --unit=commands.service
