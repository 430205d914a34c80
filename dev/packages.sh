# Sourced by the scripts in dev/: messages, directories, and installation of what they need.
# shellcheck shell=bash
# shellcheck disable=SC2034 # the variables are for the scripts that source this

top=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
target=$(cd "$top" && realpath -m "${CARGO_TARGET_DIR:-target}")
[ -d "$HOME/.cargo/bin" ] && PATH="$HOME/.cargo/bin:$PATH"

# aws-lc needs a C compiler, and libopus also CMake.
build_packages=(gcc libc6-dev make cmake ca-certificates)

say() { printf '\033[1m%s\033[0m\n' "$*" >&2; }
fail() { printf 'error: %s\n' "$*" >&2; exit 1; }

# need_packages PACKAGE…: installs the missing Debian packages as root; otherwise prints the command and exits with 1.
need_packages() {
  local missing=() package
  command -v dpkg-query >/dev/null || fail "this script supports Debian packages only; install these manually: $*"
  for package in "$@"; do
    dpkg-query -W -f '${db:Status-Status}' "$package" 2>/dev/null | grep -qx installed || missing+=("$package")
  done
  [ ${#missing[@]} -eq 0 ] && return
  if [ "$(id -u)" -ne 0 ]; then
    echo "Packages are missing. Run this command, then try again:" >&2
    echo "  sudo apt-get update && sudo apt-get install --no-install-recommends ${missing[*]}" >&2
    exit 1
  fi
  say "Installing: ${missing[*]}"
  # Scripts run in parallel, and apt fails instead of waiting for its lock.
  local apt=(flock --close /var/lib/apt env DEBIAN_FRONTEND=noninteractive apt-get -qq -o Dpkg::Use-Pty=0)
  "${apt[@]}" update || fail "apt-get update failed"
  "${apt[@]}" install -y --no-install-recommends "${missing[@]}" >/dev/null || fail "apt-get install failed"
}

# need_conda NAME SPEC…: installs packages from conda-forge into $target/tools/NAME. Downloads micromamba if it is missing.
need_conda() (
  local prefix=$target/tools/$1 micromamba releases=https://github.com/mamba-org/micromamba-releases/releases/latest/download
  shift
  mkdir -p "$target/tools"
  exec 9>"$target/tools/conda.lock"
  flock 9
  [ "$(cat "$prefix/.specs" 2>/dev/null)" != "$*" ] || return 0
  micromamba=$(command -v micromamba || echo "$target/tools/micromamba")
  if [ ! -x "$micromamba" ]; then
    need_packages curl ca-certificates
    curl -fsSL -o "$micromamba" "$releases/micromamba-linux-$(uname -m | sed 's/x86_64/64/')" ||
      fail "cannot download micromamba, which is needed for: $*; install it and try again"
    chmod +x "$micromamba"
  fi
  say "Installing from conda-forge: $*"
  rm -rf "$prefix"
  "$micromamba" create -q -y -p "$prefix" -c conda-forge "$@" >&2 || fail "micromamba failed"
  echo "$*" >"$prefix/.specs"
)

need_rust() {
  command -v cargo >/dev/null || fail "cargo is not installed; Longspan needs Rust $(rust_version) or newer (https://rustup.rs)"
}

# need_node: puts Node.js 26 and npm on PATH, unless it has them or newer ones. Debian 12 has Node.js 18.
need_node() {
  [[ $(node --version 2>/dev/null) =~ ^v([0-9]+) ]] && [ "${BASH_REMATCH[1]}" -ge 26 ] && command -v npm >/dev/null && return
  need_conda node nodejs=26
  PATH=$target/tools/node/bin:$PATH
}

rust_version() { sed -n 's/^rust-version = "\(.*\)"/\1/p' "$top/Cargo.toml" | head -1; }

# rotation: a number derived from the commit. It selects the seeds and mutants of a quick run.
rotation() { echo $((16#$(git -C "$top" rev-parse --verify -q HEAD 2>/dev/null | cut -c 1-7 | grep . || echo 0))); }
