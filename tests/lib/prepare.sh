#!/usr/bin/env bash
# Shared by tests/run, tests/show and deploy/quickstart: what a machine needs, and the one build that all of them use.
# Sourced, not run. Installs nothing without root.
set -euo pipefail

CLONE=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
# shellcheck source=tests/lib/toolchain.sh
. "$CLONE/tests/lib/toolchain.sh"
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$CLONE/target}
export MUSTER_BIN_DIR=${MUSTER_BIN_DIR:-$CARGO_TARGET_DIR/release}
export MUSTER_CACHE=${MUSTER_CACHE:-/var/cache/muster}
# One version string for all binaries, also in a build directory that other commits used: deploy/package refuses a mix.
export MUSTER_COMMIT=${MUSTER_COMMIT:-$(git -C "$CLONE" rev-parse --short=7 HEAD 2>/dev/null)}
# Tests never pull the images of a release.
unset MUSTER_RELEASE_REGISTRY
export PATH=$PATH:/usr/local/sbin:/usr/sbin:/sbin
[ ! -d "$HOME/.cargo/bin" ] || export PATH=$PATH:$HOME/.cargo/bin
# What the quickstart needs, and what the tests need in addition.
BASIC_PACKAGES=(docker.io iptables nftables wireguard-tools iproute2 rsync iputils-arping mmdebstrap procps ca-certificates build-essential openssh-server sudo)
PACKAGES=("${BASIC_PACKAGES[@]}" tini curl faketime strace busybox-static vde-switch vde-wirefilter patchelf docker-registry apache2-utils openssl pebble bind9 bind9-dnsutils e2fsprogs xfsprogs python3-venv)

say() { printf '%s\n' "$*"; }
is_root() { [ "$(id -u)" = 0 ]; }

# Which of PACKAGES are not installed. Docker's own packages conflict with Debian's: any engine will do.
missing_packages() {
  local name
  for name in "${PACKAGES[@]}"; do
    if [ "$name" = docker.io ]; then
      { command -v dockerd && command -v docker; } >/dev/null || printf '%s ' "$name"
      continue
    fi
    dpkg-query -W -f='${Status}' "$name" 2>/dev/null | grep -q 'install ok installed' || printf '%s ' "$name"
  done
}

# Debian's docker.io starts an engine of its own where there is systemd; emulated hosts bring theirs.
install_packages() {
  local missing
  read -r -a missing <<<"$(missing_packages)"
  [ ${#missing[@]} -gt 0 ] || return 0
  say "installing Debian packages: ${missing[*]}"
  apt-get -qq update || return
  DEBIAN_FRONTEND=noninteractive apt-get -qq -y --no-install-recommends install "${missing[@]}" >/dev/null || return
  # Debian 13 has the client in a package of its own.
  command -v docker >/dev/null || DEBIAN_FRONTEND=noninteractive apt-get -qq -y --no-install-recommends install docker-cli >/dev/null || return
  # Debian starts these servers on all interfaces when they are installed. Only emulated hosts need them.
  [ -d /run/systemd/system ] || return 0
  [[ " ${missing[*]} " != *" openssh-server "* ]] || systemctl disable --now ssh.service
  [[ " ${missing[*]} " != *" bind9 "* ]] || systemctl disable --now named.service
  [[ " ${missing[*]} " != *" docker-registry "* ]] || systemctl disable --now docker-registry.service
}

# What emulated hosts need besides images, which each scenario builds for itself.
prepare_hosts() {
  [ "${MUSTER_TB_DOCKER:-28}" = system ] || "$CLONE/tests/images/engine" "${MUSTER_TB_DOCKER:-28}" || return
  "$CLONE/tests/images/build" --only gotatun
}

need_rust() {
  command -v cargo >/dev/null || { say "no Rust toolchain: install one with rustup (https://rustup.rs), then run this again" >&2; exit 1; }
  prefer_pinned_rust
}

# --examples enables the features of the dev-dependencies, so that the build of tests/run is reused.
build_programs() { (cd "$CLONE" && cargo build --release --quiet --workspace --bins --examples); }

# Points MUSTER_BIN_DIR to the package's binaries and the tests' tools. MUSTER_PACKAGE names a tarball to use instead of building one.
build_as_shipped() {
  local tarball
  build_programs
  tarball=${MUSTER_PACKAGE:-$("$CLONE/deploy/package" --out "$CARGO_TARGET_DIR/bench-package" | grep '\.tar\.gz$')}
  export MUSTER_BIN_DIR=$CARGO_TARGET_DIR/as-shipped
  rm -rf "$MUSTER_BIN_DIR"
  mkdir "$MUSTER_BIN_DIR"
  find "$CARGO_TARGET_DIR/release" -maxdepth 1 -type f -executable -exec cp -lt "$MUSTER_BIN_DIR" {} +
  tar -xf "$tarball" -C "$MUSTER_BIN_DIR" --unlink-first --strip-components 2 --wildcards '*/bin/muster*'
  "$MUSTER_BIN_DIR/muster" --version
}
