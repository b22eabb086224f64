#!/usr/bin/env bash
# Runs a command, by default `make test`, as an ordinary user in a root file system that has only the
# README's prerequisites. Other machines have more, so only this finds a test that needs a tool
# without declaring it. It needs root and debootstrap, and tests the last commit.
#
#   tools/bare_machine.sh [--as-root] [--with-programs] DIRECTORY [COMMAND...]
#
# --with-programs adds the built programs of tools/peers, as on a machine with Go and micromamba.
# DIRECTORY keeps the system and the build for the next call.
set -euo pipefail

user=developer programs=
if [ "${1:-}" = --as-root ]; then user=root; shift; fi
if [ "${1:-}" = --with-programs ]; then programs=1; shift; fi
root=$(realpath -m "${1:?usage: $0 [--as-root] [--with-programs] DIRECTORY [COMMAND...]}"); shift
[ $# != 0 ] || set -- make test
source=$(realpath "$(dirname "$0")/..")
cargo=${CARGO_HOME:-$HOME/.cargo} rustup=${RUSTUP_HOME:-$HOME/.rustup}
# Debian's is too old.
python=$(python3 -c 'import sys; print(sys.base_prefix)')
home=$root/home/developer
clone=$home/decube

if [ ! -d "$root" ]; then
  debootstrap --variant=minbase --include=gcc,libc6-dev,make \
    bookworm "$root.new" >/dev/null
  chroot "$root.new" useradd --create-home developer
  mv "$root.new" "$root"
fi
# How this machine reaches the registries of packages.
for file in /etc/{hosts,resolv.conf,pip.conf,ssl/certs/ca-certificates.crt}; do
  [ ! -e "$file" ] || cp --dereference --remove-destination "$file" "$root$file"
done
mkdir -p "$home/.cargo" "$root"/{old,opt/cargo,opt/rustup,opt/python}
[ ! -e "$cargo/config.toml" ] || cp "$cargo/config.toml" "$home/.cargo"

rm -rf "$clone"/tools/peers/{bin,kubernetes}
chown --recursive root "$home"  # git rejects the repository of another user.
git init --quiet "$clone"
git -C "$clone" fetch --quiet "$source" HEAD
git -C "$clone" reset --quiet --hard FETCH_HEAD
chroot "$root" chown --recursive "$user:" /home/developer
if [ -n "$programs" ]; then
  for directory in bin kubernetes; do
    cp --archive --link "$source/tools/peers/$directory/." "$clone/tools/peers/$directory"
  done
fi

# In a chroot, tests could not create user namespaces.
exec unshare --mount --pid --fork --kill-child bash -ec '
  root=$1 user=$2 cargo=$3 rustup=$4 python=$5; shift 5
  mount --bind "$root" "$root"
  mount --bind --read-only "$cargo/bin" "$root/opt/cargo"
  mount --bind --read-only "$rustup" "$root/opt/rustup"
  mount --bind --read-only "$python" "$root/opt/python"
  mount --rbind /dev "$root/dev"
  mount --rbind /sys "$root/sys"
  mount -t proc proc "$root/proc"
  cd "$root"
  pivot_root . old
  umount --lazy /old
  cd /home/developer/decube
  setpriv --reuid "$user" --regid "$user" --init-groups \
    env -i HOME=/home/developer LANG=C.UTF-8 SSL_CERT_FILE=/etc/ssl/certs/ca-certificates.crt \
    RUSTUP_HOME=/opt/rustup PATH=/opt/cargo:/opt/python/bin:/usr/sbin:/usr/bin:/sbin:/bin "$@" &
  wait $!
' - "$root" "$user" "$cargo" "$rustup" "$python" "$@"
