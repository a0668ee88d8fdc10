#!/bin/sh
# Installs a release of Muster on Linux or macOS. The release workflow fills in the address of its own release.
set -eu
umask 022

from=
prefix=

usage() {
  cat <<'TEXT'
Usage: install.sh [--from URL] [--prefix DIR]

  --from URL    the directory with the release's files and its SHA256SUMS (default: this script's release)
  --prefix DIR  install below DIR (default: /usr/local for root, otherwise ~/.local)
TEXT
}

die() {
  echo "install.sh: $*" >&2
  exit 1
}

usage_error() {
  echo "install.sh: $*" >&2
  usage >&2
  exit 64
}

has() { command -v "$1" >/dev/null; }

# The system and the architecture, as in the names of the tarballs.
platform() {
  case $(uname -s)/$(uname -m) in
    Linux/x86_64) echo linux-x86_64 ;;
    Linux/aarch64 | Linux/arm64) echo linux-aarch64 ;;
    Darwin/arm64) echo macos-arm64 ;;
    *) die "there is no release for $(uname -sm); see docs/getting-started/install.md" ;;
  esac
}

download() {
  curl --fail --silent --show-error --location --retry 3 --proto-redir '=https' --output "$work/$1" "${from%/}/$1" ||
    die "cannot download $1 from $from"
}

checksum() {
  if has sha256sum; then sha256sum <"$1"; else shasum -a 256 <"$1"; fi | cut -d' ' -f1
}

main() {
  while [ $# -gt 0 ]; do
    case $1 in
      -h | --help) usage && exit 0 ;;
      --from | --prefix) [ -n "${2:-}" ] || usage_error "$1 needs a value" ;;
      *) usage_error "unknown argument $1" ;;
    esac
    if [ "$1" = --from ]; then from=$2; else prefix=$2; fi
    shift 2
  done
  [ -n "$from" ] || usage_error "this copy belongs to no release: pass --from"
  if [ -z "$prefix" ] && [ "$(id -u)" = 0 ]; then prefix=/usr/local; fi
  prefix=${prefix:-$HOME/.local}
  has curl || die "curl is missing"
  has sha256sum || has shasum || die "sha256sum is missing"
  suffix=$(platform)
  { mkdir -p "$prefix" && [ -w "$prefix" ]; } || die "cannot write to $prefix: use sudo, or pass --prefix"

  # The new binary is run before it is installed, and /tmp may be mounted with noexec.
  work=$(mktemp -d "$prefix/.muster-install.XXXXXX")
  trap 'rm -rf "$work"' EXIT
  trap 'exit 1' HUP INT TERM
  download SHA256SUMS
  line=$(grep -E "^[0-9a-f]{64}  muster-[0-9A-Za-z.+-]+-$suffix\.tar\.gz\$" "$work/SHA256SUMS" | tail -n 1)
  [ -n "$line" ] || die "the release has no file for $suffix"
  name=${line##* }
  download "$name"
  [ "$(checksum "$work/$name")" = "${line%% *}" ] || die "$name does not match its checksum; nothing was installed"

  mkdir "$work/files"
  tar -xzf "$work/$name" -C "$work/files" --strip-components 1
  version=$("$work/files/bin/muster" --version) || die "its muster does not run on this machine; nothing was installed"
  # tar replaces a file instead of writing into it, so a running muster is not disturbed. Directories keep their modes.
  (cd "$work/files" && find . ! -type d | tar -cf - -T -) | tar -xof - -C "$prefix"
  echo "Installed $version in $prefix"
  case :$PATH: in
    *:"$prefix/bin":*) ;;
    *) echo "Add $prefix/bin to your PATH." ;;
  esac
}

# Nothing runs before this line, so a truncated download of the script does nothing.
main "$@"
