#!/usr/bin/env bash
# The Rust toolchain of the tests and of releases. Sourced, not run.
# There is no rust-toolchain.toml, because it makes every cargo command fail where rustup cannot download that toolchain.
PINNED_RUST=1.100.1

is_pinned_rust() { [[ $(rustc --version 2>/dev/null) = "rustc $PINNED_RUST "* ]]; }

# Selects the pinned toolchain if rustup has all of it, unless RUSTUP_TOOLCHAIN is set. Downloads nothing.
prefer_pinned_rust() {
  local tool
  if [ -n "${RUSTUP_TOOLCHAIN:-}" ] || is_pinned_rust; then return 0; fi
  for tool in cargo-clippy rustfmt; do
    RUSTUP_AUTO_INSTALL=0 rustup run "$PINNED_RUST" "$tool" --version >/dev/null 2>&1 || return 0
  done
  export RUSTUP_TOOLCHAIN=$PINNED_RUST
}

# Installs the pinned toolchain if it is missing. If that fails, the default toolchain stays in use.
install_pinned_rust() {
  prefer_pinned_rust
  if [ -z "${RUSTUP_TOOLCHAIN:-}" ] && ! is_pinned_rust && command -v rustup >/dev/null; then
    echo "installing Rust $PINNED_RUST"
    timeout 300 rustup --quiet toolchain install "$PINNED_RUST" --profile minimal --component clippy,rustfmt --no-self-update || true
    prefer_pinned_rust
  fi
  is_pinned_rust || echo "warning: using $(rustc --version) instead of the pinned $PINNED_RUST; its lints and formatting can differ"
}
