#!/bin/sh
# Downloads a release of DeCube, verifies it, and runs its `decube install`, `join` or `upgrade`.
#
# Only the last line does anything, so a truncated copy of this script changes nothing.

usage() {
  cat <<'END'
Usage: sh install.sh RELEASE_URL [--key KEY] [install|join|upgrade ARGUMENTS...]

Downloads the release for this machine, verifies it, and runs its `decube
install`, `join` or `upgrade` with the arguments. It needs root, and curl or wget.

  RELEASE_URL  The URL or the directory that has SHA256SUMS and the archives.
  --key KEY    A public key of minisign, or its file; can be repeated. The
               release must be signed by one, and so must later upgrades.
               This needs minisign, or OpenSSL 3.

For example:
  sudo sh install.sh RELEASE_URL --key minisign.pub
  sudo sh install.sh RELEASE_URL --key minisign.pub install --host 10.0.0.1
  sudo sh install.sh RELEASE_URL --key minisign.pub join 10.0.0.1 --token TOKEN
  sudo sh install.sh RELEASE_URL --key minisign.pub upgrade --dry-run
END
}

say() { printf '%s\n' "$1" >&2; }

has() { command -v "$1" >/dev/null 2>&1; }

# fail MESSAGE HINT [EXIT_CODE]
fail() {
  printf 'install.sh: %s\n  %s\n' "$1" "$2" >&2
  exit "${3:-1}"
}

fail_usage() { fail "$1" "usage: sh install.sh RELEASE_URL [--key KEY] [install|join|upgrade ARGUMENTS...]" 2; }

# Adds the keys of a file or a text to $keys. Messages never quote the text, which may be a secret.
add_keys() {
  key_hint="give the file minisign.pub, or its last line: 56 characters from RW on"
  if [ -e "$1" ] || [ -L "$1" ]; then
    origin=$1
    text=$(head -c 65536 <"$1" | LC_ALL=C tr -d '\000\357\273\277\376\377') # a BOM, UTF-16's zeros
  else
    case $1 in
      RW* | 'untrusted comment:'* | '') origin="the key" text=$1 ;;
      *) fail "there is no key file $1" "$key_hint" 2 ;;
    esac
  fi
  text=$(printf '%s\n' "$text" | tr '\r' '\n' | tr -d ' \t' | sed '/^#/d; /^untrustedcomment:/d; /^$/d')
  if printf '%s\n' "$text" | grep -Evq '^RW[Q-T][A-Za-z0-9+/]{53}$'; then
    fail "$origin is not a public key of minisign" "$key_hint" 2
  fi
  keys="$keys $text"
}

# The keys among the command's arguments, and those of an earlier installation, count too.
add_other_keys() {
  previous=
  for argument; do
    case $previous/$argument in
      --release-key/*) add_keys "$argument" ;;
      */--release-key=*) add_keys "${argument#*=}" ;;
      */--key | */--key=*) fail_usage "--key belongs before $1" ;;
    esac
    previous=$argument
  done
  if [ -e /etc/decube/release-keys ] || [ -L /etc/decube/release-keys ]; then
    add_keys /etc/decube/release-keys
  fi
}

check_machine() {
  [ "$(uname -s)" = Linux ] ||
    fail "a release needs Linux, and this is $(uname -s)" "run this on the machine that becomes a server or a node"
  case $(uname -m) in
    x86_64 | amd64) architecture=x86_64 ;;
    aarch64 | arm64) architecture=aarch64 ;;
    *) fail "there is no release for $(uname -m)" "DeCube runs on x86-64 and arm64" ;;
  esac
  [ "$(id -u)" = 0 ] || fail "this needs root" "repeat it with sudo"
  for program in tar gzip sha256sum mktemp; do
    has "$program" || fail "$program is not installed" "install it, and repeat this command"
  done
  [ -d "$url" ] || has curl || has wget ||
    fail "neither curl nor wget is installed" "install one, or give a directory with the release's files"
  [ -z "$keys" ] || has minisign || openssl pkeyutl -help 2>&1 | grep -q -e -rawin ||
    fail "the signature cannot be verified here" "install minisign, or OpenSSL 3"
}

# download NAME MIB_MAX
download() {
  (
    trap '' XFSZ # A write beyond the limit fails with a message instead.
    ulimit -f $(($2 * 2048))
    if [ -d "$url" ]; then
      cat <"$url/$1" >"$work/$1"
    elif has curl; then
      case $url in https:*) protocols='=https' ;; *) protocols='=http,https' ;; esac
      curl --fail --silent --show-error --location --globoff --proto-redir "$protocols" --retry 2 \
        --connect-timeout 30 --speed-limit 1 --speed-time 60 --output "$work/$1" "$url/$1"
    elif wget --version 2>&1 | grep -q GNU; then
      wget --no-verbose --timeout 60 --tries 3 -O "$work/$1" "$url/$1"
    else
      wget -q -O "$work/$1" "$url/$1" # Some builds of BusyBox crash on its option for a timeout.
    fi
  ) 2>&1 </dev/null
}

# fetch NAME MIB_MAX HINT
fetch() {
  reason=$(download "$1" "$2") || fail "cannot get $shown_url/$1${reason:+: $reason}" "$3"
}

# Succeeds if the key $1 has signed SHA256SUMS and the signature's trusted comment.
is_signed_by() {
  if has minisign; then
    minisign -V -q -P "$1" -m SHA256SUMS -x SHA256SUMS.minisig
    return
  fi
  # Keys and signatures begin with the algorithm (2 bytes) and the key's id (8 bytes). The prefix
  # makes an Ed25519 key a SubjectPublicKeyInfo.
  { echo MCowBQYDK2VwAyEA | from_base64 && echo "$1" | from_base64 | tail -c 32; } >key.der
  signature_line 2 | from_base64 >signature
  tail -c +11 signature >of-content
  case $(head -c 2 signature) in
    ED) openssl dgst -blake2b512 -binary SHA256SUMS >content || return ;;
    Ed) cp SHA256SUMS content || return ;;
    *) return 1 ;;
  esac
  { cat of-content && signature_line 3 | sed -n 's/^trusted comment: //p' | tr -d '\n'; } >comment
  signature_line 4 | from_base64 >of-comment
  for signed in content comment; do
    openssl pkeyutl -verify -pubin -keyform DER -inkey key.der -rawin -in $signed -sigfile of-$signed || return
  done
}

signature_line() { sed -n "$1p" SHA256SUMS.minisig | tr -d '\r'; }

from_base64() { openssl base64 -d -A; }

verify_signature() {
  fetch SHA256SUMS.minisig 1 "with a key, the release must be signed; nothing was changed"
  for key in $keys; do
    if (cd "$work" && is_signed_by "$key") </dev/null >/dev/null 2>&1; then
      say "SHA256SUMS is signed by the key $key"
      return
    fi
  done
  fail "SHA256SUMS.minisig is not a valid signature of SHA256SUMS by this key" \
    "check the key and the address; nothing was changed"
}

# Sets $archive and $checksum. The pattern admits no path, because the name becomes a file's.
select_archive() {
  entry="^([0-9a-fA-F]{64}) [ *](decube-[0-9][A-Za-z0-9._+~-]*-$architecture\\.tar\\.gz)\$"
  # shellcheck disable=SC2046 # The entries are split into words.
  set -- $(tr -d '\r' <"$work/SHA256SUMS" | sed -En "s/$entry/\\1 \\2/p")
  [ $# -gt 0 ] || fail "$shown_url/SHA256SUMS lists no archive for $architecture" "$address_hint"
  [ $# -eq 2 ] || fail "$shown_url/SHA256SUMS lists several archives for $architecture" "$address_hint"
  checksum=$(echo "$1" | tr A-F a-f) archive=$2
}

# Sets $decube to the command of the verified release.
get_release() {
  address_hint="give the address of one release: the directory that has its SHA256SUMS"
  fetch SHA256SUMS 1 "$address_hint"
  if [ -n "$keys" ]; then
    verify_signature
  else
    say "warning: without --key, only the checksum is verified, which does not show who made the release"
  fi
  select_archive
  say "downloading $archive"
  space_hint="TMPDIR selects another directory than ${work%/*}"
  fetch "$archive" 2048 "check the network and the free space; $space_hint"
  [ "$(sha256sum <"$work/$archive")" = "$checksum  -" ] ||
    fail "$archive does not have the checksum in SHA256SUMS" "try again; nothing was changed"
  say "the checksum matches SHA256SUMS; unpacking"
  mkdir "$work/release"
  tar -x -z -o -f "$work/$archive" -C "$work/release" ||
    fail "cannot unpack $archive" "check the free space; $space_hint"
  decube=$(find "$work/release" -maxdepth 3 -path '*/bin/decube')
  [ -f "$decube" ] || fail "$archive contains no release of DeCube" "$address_hint"
  [ -x "$decube" ] || fail "programs cannot run in ${work%/*}" "$space_hint"
}

main() {
  set -euf
  url='' keys=''
  while [ $# -gt 0 ]; do
    case $1 in
      -h | --help) usage && return ;;
      --key)
        [ $# -gt 1 ] || fail_usage "--key needs a value"
        add_keys "$2"
        shift
        ;;
      --key=*) add_keys "${1#*=}" ;;
      install | join | upgrade) break ;;
      -*) fail_usage "${1%%=*} is not an option of this script; those of decube follow install, join or upgrade" ;;
      *)
        [ -z "$url" ] || fail_usage "the command must be install, join or upgrade"
        url=$1
        ;;
    esac
    shift
  done
  case $url in
    '') fail_usage "the address of a release is missing" ;;
    http://?* | https://?*) url=${url%/} ;;
    *) [ -d "$url" ] || fail_usage "the address is neither an HTTP or HTTPS URL nor a directory" ;;
  esac
  shown_url=$(printf '%s\n' "$url" | sed 's#//[^/]*@#//#')
  [ $# -gt 0 ] || set -- install
  add_other_keys "$@"
  check_machine

  # /tmp is often in memory, and too small.
  work=$(mktemp -d "${TMPDIR:-/var/tmp}/decube-install.XXXXXX") ||
    fail "cannot create a directory in ${TMPDIR:-/var/tmp}" "TMPDIR selects another one"
  trap 'rm -rf "$work"' EXIT
  trap 'exit 129' HUP
  trap 'exit 130' INT
  trap 'exit 143' TERM
  get_release
  if [ "$1" = upgrade ]; then
    # With keys, an upgrade accepts no directory: only the archive, with its signed checksum beside it.
    shift
    set -- upgrade "$work/$archive" "$@"
  else
    rm "$work/$archive"
  fi
  for key in $keys; do set -- "$@" --release-key "$key"; done
  "$decube" "$@"
}

{ main "$@"; }
