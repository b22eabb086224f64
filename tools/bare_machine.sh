#!/usr/bin/env bash
# Runs a command, by default `make test`, in a root file system that has only the README's
# prerequisites. The gate installs every tool first, so only this finds a test that needs one
# without declaring it. It needs root and debootstrap, and tests the last commit.
#
#   tools/bare_machine.sh [--with-programs] DIRECTORY [COMMAND...]
#
# --with-programs adds the built programs of tools/peers, as on a machine with Go and micromamba.
# DIRECTORY keeps the system and the build for the next call.
set -euo pipefail

programs=
if [ "${1:-}" = --with-programs ]; then programs=1; shift; fi
root=$(realpath -m "${1:?usage: $0 [--with-programs] DIRECTORY [COMMAND...]}"); shift
[ $# != 0 ] || set -- make test
source=$(realpath "$(dirname "$0")/..")
clone=$root/root/decube

if [ ! -d "$root" ]; then
  debootstrap --variant=minbase --include=python3,python3-venv,gcc,libc6-dev,make \
    bookworm "$root.new" >/dev/null
  mv "$root.new" "$root"
fi
# How this machine reaches the registries of packages.
for file in /etc/{hosts,resolv.conf,pip.conf,ssl/certs/ca-certificates.crt}; do
  [ ! -e "$file" ] || cp --dereference --remove-destination "$file" "$root$file"
done

git init --quiet "$clone"
git -C "$clone" fetch --quiet "$source" HEAD
git -C "$clone" reset --quiet --hard FETCH_HEAD
rm -rf "$clone"/tools/peers/{bin,kubernetes}
if [ -n "$programs" ]; then
  for directory in bin kubernetes; do
    cp --archive --link "$source/tools/peers/$directory/." "$clone/tools/peers/$directory"
  done
fi

# In a chroot, tests could not create user namespaces.
exec unshare --mount --pid --fork --kill-child bash -ec '
  root=$1 cargo=${CARGO_HOME:-$HOME/.cargo} rustup=${RUSTUP_HOME:-$HOME/.rustup}; shift
  mount --bind "$root" "$root"
  mkdir -p "$root"/root/.{cargo,rustup} "$root/old"
  mount --bind "$cargo" "$root/root/.cargo"
  mount --bind "$rustup" "$root/root/.rustup"
  mount --rbind /dev "$root/dev"
  mount --rbind /sys "$root/sys"
  mount -t proc proc "$root/proc"
  cd "$root"
  pivot_root . old
  umount --lazy /old
  cd /root/decube
  env -i HOME=/root LANG=C.UTF-8 SSL_CERT_FILE=/etc/ssl/certs/ca-certificates.crt \
    PATH=/root/.cargo/bin:/usr/sbin:/usr/bin:/sbin:/bin "$@" &
  wait $!
' - "$root" "$@"
