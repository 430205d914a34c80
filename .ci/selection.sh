# Sourced by .ci/run: decides which of the optional checks run (docs/contributor/testing.md, "Optional checks").
# shellcheck shell=bash
# shellcheck disable=SC2154 # dev/suites.sh sets shares

# Without CI_BASE, a batch of commits is assumed to span at most this many hours.
batch_hours=12

mapfile -t optional_shares < <(printf '%s\n' "${shares[@]}" | grep -vx clients/class)
optional_checks=(package playbooks instructions "${optional_shares[@]}")
# Each takes minutes. If the inputs of more have changed, the commit selects among them.
max_shares=2

# inputs CHECK: prints the paths whose change makes the check run.
inputs() {
  case $1 in
    package) printf '%s\n' packaging dev/package ;;
    playbooks) printf '%s\n' ansible/* packaging dev/{ansible,package,test-deploy} tests/deploy | grep -vx ansible/examples ;;
    instructions) printf '%s\n' {proto,relay,topology}/src relay/examples Cargo.toml dev/instructions tests/instructions.txt ;;
    clients/livekit) printf '%s\n' edge/{livekit,rooms,webrtc} controller/platform/src/{agents,room_service*,recordings/egress} ;;
    clients/networks) printf '%s\n' edge/tracker controller/routing controller/src/grpc/confinement tests/last-mile ;;
    clients/pages) printf '%s\n' web/src web/client/src ;;
    clients/players) printf '%s\n' edge/{media,recording,rtmp} tests/players ;;
    clients/webrtc) printf '%s\n' edge/{transcode,webrtc} ;;
  esac
  [[ $1 != clients/* ]] || find tests web/client/test -type d -path "*/$1"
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
  paths+=(':!*.md')
  if ! changed=$(git diff --name-only "$2" -- "${paths[@]}" && git ls-files --others --exclude-standard -- "${paths[@]}"); then
    echo "its changes are unknown"
  elif [ -n "$changed" ]; then
    echo "${changed%%$'\n'*} changed"
  fi
}

declare -A reasons=() deferred=()

# select_checks [REASON]: decides, and prints the decisions. With a reason, every check runs.
select_checks() {
  local check base all=${1:-}
  base=$(base_commit)
  [ -n "$base$all" ] || all="there is no commit to compare with"
  [ -n "$all" ] || say "Comparing with $(git log -1 --format='%h (%ci)' "$base"); .ci/run --all runs every check"
  for check in "${optional_checks[@]}"; do reasons[$check]=${all:-$(reason_to_run "$check" "$base")}; done
  # The playbooks take as long as a share.
  ! is_selected playbooks || max_shares=1
  [ -n "${1:-}" ] || rotate_shares
  for check in "${optional_checks[@]}"; do
    if is_selected "$check"; then
      printf '%-17s runs: %s\n' "$check" "${reasons[$check]}"
    else
      printf '%-17s skipped: %s\n' "$check" "${deferred[$check]:-its inputs have not changed}"
    fi
  done
}

# Selects the share whose turn it is, and after it the changed ones up to max_shares.
rotate_shares() {
  local first=$(($(rotation) % ${#optional_shares[@]})) share count=0
  : "${reasons[${optional_shares[first]}]:=the commit selects it}"
  for share in "${optional_shares[@]:first}" "${optional_shares[@]:0:first}"; do
    if is_selected "$share" && ((++count > max_shares)); then
      deferred[$share]="its inputs have changed, but the run is long enough; run dev/test --clients=${share#*/}"
      reasons[$share]=''
    fi
  done
}

is_selected() { [ -n "${reasons[$1]}" ]; }
