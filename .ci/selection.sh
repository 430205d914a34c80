# Sourced by .ci/run: decides which of the optional checks run (docs/contributor/testing.md, "Optional checks").
# shellcheck shell=bash

# Without CI_BASE, a batch of commits is assumed to span at most this many hours.
batch_hours=12

optional_checks=(package playbooks benchmarks mutants features instructions oldest-release)

# inputs CHECK: prints the paths whose change makes the check run. Other changes meet it in its turn of the rotation.
inputs() {
  echo .ci
  case $1 in
    package) printf '%s\n' packaging dev/package ;;
    playbooks) printf '%s\n' ansible packaging dev/{ansible,package,test-deploy} tests/deploy ;;
    benchmarks) printf '%s\n' lab/{bench,network} {relay,roomlog,topology}/src tests/tests/bench.rs ;;
    mutants) printf '%s\n' tests/mutants dev/mutants lab/sim roomlog/tests && sed -n 's/^file: //p' tests/mutants/* ;;
    features) printf '%s\n' Cargo.toml lab/bench dev/lint && git grep -l 'feature = "' -- '*.rs' ;;
    instructions) printf '%s\n' {proto,relay,topology}/src relay/examples Cargo.toml dev/instructions tests/instructions.txt ;;
    oldest-release) printf '%s\n' lib/tls roomlog/src dev/previous-release tests/tests/join/tenant_edge.rs ;;
  esac
}

# Prints the commit with which the tree is compared, or nothing if there is none.
base_commit() {
  local tip
  if [ -n "${CI_BASE:-}" ]; then
    git rev-parse -q --verify "$CI_BASE^{commit}"
  elif tip=$(git log -1 --format=%ct); then
    # Counted from the commit's time, so that a run can be repeated later.
    git rev-list -1 --first-parent --before="@$((tip - batch_hours * 3600))" HEAD
  fi 2>/dev/null || true
}

# reason_to_run CHECK BASE: prints why the check runs, or nothing.
reason_to_run() {
  local paths path changed
  mapfile -t paths < <(inputs "$1")
  for path in "${paths[@]}"; do
    [ -e "$path" ] || { echo "its input $path does not exist" && return; }
  done
  if ! changed=$(git diff --name-only "$2" -- "${paths[@]}" && git ls-files --others --exclude-standard -- "${paths[@]}"); then
    echo "its changes are unknown"
  elif [ -n "$changed" ]; then
    echo "${changed%%$'\n'*} changed"
  elif [ "$1" = "${optional_checks[$(rotation) % ${#optional_checks[@]}]}" ]; then
    echo "it is this commit's turn"
  fi
}

declare -A reasons=()

# select_checks [REASON]: decides, and prints the decisions. With a reason, every check runs.
select_checks() {
  local check base all=${1:-}
  base=$(base_commit)
  [ -n "$base$all" ] || all="there is no commit to compare with"
  [ -n "$all" ] || say "Comparing with $(git log -1 --format='%h (%ci)' "$base"); .ci/run --all runs every check"
  for check in "${optional_checks[@]}"; do
    reasons[$check]=${all:-$(reason_to_run "$check" "$base")}
    if is_selected "$check"; then
      printf '%-15s runs: %s\n' "$check" "${reasons[$check]}"
    else
      printf '%-15s skipped: its inputs have not changed, and it is not its turn\n' "$check"
    fi
  done
}

is_selected() { [ -n "${reasons[$1]}" ]; }
