#!/usr/bin/env bash
# The build of deploy/package, which sources this file. Zig links the Linux binaries, so they do not depend on this
# machine's system, architecture or glibc. It must work with the bash 3.2 of macOS.
# shellcheck disable=SC2154 # deploy/package sets repo, system, native and host_binaries

# As in RHEL 8, and older than in any supported Debian or Ubuntu.
GLIBC=2.28
# Their makers' packages. A version of cargo-zigbuild supports only some versions of Zig.
TOOLS=(cargo-zigbuild==0.25.1 ziglang==0.17.1)

target_dir=$(absolute "${CARGO_TARGET_DIR:-$repo/target}")

# rust_target ARCHITECTURE LIBC
rust_target() { echo "$(processor "$1")-unknown-linux-$2"; }

has_target() { [ -d "$("${RUSTC:-rustc}" --print target-libdir --target "$1" 2>/dev/null)" ]; }

# binaries_of ARCHITECTURE: the directory of the build's results.
binaries_of() { echo "$target_dir/$(rust_target "$1" gnu)/dist"; }

# launcher_of ARCHITECTURE: prints the Rust target and the linker of the agent's launcher. It is static, and Zig has no static glibc.
launcher_of() {
  local linker
  linker=$(processor "$1")-linux-gnu-gcc
  [ "$system/$1" != "linux/$native" ] || linker=cc
  if has "$linker" && [ -f "$("$linker" -print-file-name=libc.a)" ]; then
    echo "$(rust_target "$1" gnu) $linker"
  else
    has_target "$(rust_target "$1" musl)" && echo "$(rust_target "$1" musl) rust-lld"
  fi
}

# missing_targets ARCHITECTURE: prints the Rust targets that it lacks, each after a space.
missing_targets() {
  has_target "$(rust_target "$1" gnu)" || printf ' %s' "$(rust_target "$1" gnu)"
  launcher_of "$1" >/dev/null || printf ' %s' "$(rust_target "$1" musl)"
}

# Sets architectures to those that can be built, or exits with a list of all that is missing.
check_prerequisites() {
  local problems='' name missing all_missing='' compiler='install build-essential (Fedora: gcc glibc-static)'
  [ "$system" != macos ] || compiler="run \`xcode-select --install\`"
  architectures=''
  has cargo || problems+=$'\n'"  Rust is missing: install it from https://rustup.rs"
  cc --version >/dev/null 2>&1 || problems+=$'\n'"  a C compiler is missing: $compiler"
  python3 -c 'import ensurepip, venv' 2>/dev/null ||
    problems+=$'\n'"  Python's venv is missing, which installs Zig: install python3 (Debian and Ubuntu: python3-venv)"
  for name in amd64 arm64; do
    missing=$(missing_targets $name)
    all_missing+=$missing
    [ -n "$missing" ] || architectures+=" $name"
  done
  # On Linux, the muster command comes from the build of this machine's architecture.
  if has cargo && { [ -z "$architectures" ] || { [ "$system" = linux ] && [ -n "$(missing_targets "$native")" ]; }; }; then
    problems+=$'\n'"  Rust targets are missing: run \`rustup target add$all_missing\`"
  fi
  [ -z "$problems" ] || die "nothing was built:$problems"
  [ -z "$all_missing" ] ||
    echo "warning: the package will support only$architectures hosts. For both architectures, run \`rustup target add$all_missing\` first." >&2
}

install_tools() {
  local dir=$target_dir/package-tools
  if [ "$(cat "$dir/versions" 2>/dev/null)" != "${TOOLS[*]}" ] || ! "$dir/bin/python" -m ziglang version >/dev/null 2>&1; then
    echo "Installing ${TOOLS[*]} in $dir" >&2
    { python3 -m venv --clear "$dir" && "$dir/bin/pip" install --quiet --only-binary :all: "${TOOLS[@]}"; } >&2 ||
      die "cannot install them from PyPI; nothing was built"
    echo "${TOOLS[*]}" >"$dir/versions"
  fi
  zigbuild=$dir/bin/cargo-zigbuild
  export CARGO_ZIGBUILD_PYTHON_PATH=$dir/bin/python
}

# Stated explicitly so that all binaries name the same commit, also those that did not change.
export_commit() {
  [ -z "${MUSTER_COMMIT:-}" ] && [ -e "$repo/.git" ] || return 0
  MUSTER_COMMIT=$(git -C "$repo" rev-parse HEAD | cut -c1-7)
  git -C "$repo" diff --quiet HEAD || MUSTER_COMMIT+=-dirty
  export MUSTER_COMMIT
}

# Builds the host binaries of each of the architectures, and the muster command for this machine.
build() (
  options=(--locked --profile dist --target-dir "$target_dir")
  install_tools
  export_commit
  cd "$repo" || exit
  # Zig opens all input files at once, and macOS allows 256 by default.
  [ "$(ulimit -Sn)" = unlimited ] || [ "$(ulimit -Sn)" -ge 4096 ] || ulimit -Sn 4096 2>/dev/null || true
  for name in $architectures; do
    packages=("${host_binaries[@]/#/--package=}")
    [ "$system/$name" != "linux/$native" ] || packages+=(--package=muster-cli)
    launcher=$(launcher_of "$name")
    MUSTER_LAUNCHER_TARGET=${launcher% *} MUSTER_LAUNCHER_LINKER=${launcher#* } \
      "$zigbuild" zigbuild "${options[@]}" --target "$(rust_target "$name" gnu).$GLIBC" "${packages[@]}"
  done
  [ "$system" != macos ] || cargo build "${options[@]}" --package=muster-cli
)
