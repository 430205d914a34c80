# Sourced by .ci/run: keeps the test tools and the compiled dependencies from one clone to the next.
# shellcheck shell=bash

# Builds in the directory CI_CACHE, if that is set. Nothing that was compiled from the repository is reused.
use_cache() {
  local cache=${CI_CACHE-${CI:+${XDG_CACHE_HOME:-$HOME/.cache}/longspan/ci}} compiler
  [[ -n $cache && -z ${CARGO_TARGET_DIR:-} ]] || return 0
  mkdir -p "$cache"
  exec 8>"$cache/lock"
  if ! flock --nonblock 8; then
    say "Another run uses $cache; building without it"
    return
  fi
  target=$(realpath -m "$cache/target")
  export CARGO_TARGET_DIR=$target
  say "Building in $target"
  compiler=$(rustc -vV)
  [ "$(cat "$cache/compiler" 2>/dev/null)" = "$compiler" ] || rm -rf "$target/debug"
  echo "$compiler" >"$cache/compiler"
  # Cargo compares modification times, which say nothing about the sources of another clone.
  cargo clean --locked -q --workspace
  cargo clean --locked -q --package tonic-prost-build
}
