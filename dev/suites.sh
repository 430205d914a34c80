# Sourced by dev/test, after packages.sh: finds the tests of each suite, builds them and runs them.
#
# A suite is a tier (quick, system, soak) or a share of the clients' tier (clients/SHARE). A test belongs to the suite whose
# directory it is in, and to `quick` if it is in none. The caller sets the arrays suites, filters and options.
# shellcheck shell=bash
# shellcheck disable=SC2034,SC2154 # variables that it shares with the caller

mapfile -t shares < <(printf '%s\n' {tests,tests/tests,web/client/test}/clients/*/ | grep -o 'clients/[^/]*' | sort -u)

export SIM_SHARE=${SIM_SHARE:-$(($(rotation) % 20 + 1))/20}
# Property tests try the same cases in every run. Plain `cargo test` draws new ones.
export PROPTEST_RNG_SEED=${PROPTEST_RNG_SEED:-1}
# Most tests wait for real clocks. .config/nextest.toml limits those that need a core.
export NEXTEST_TEST_THREADS=${NEXTEST_TEST_THREADS:-$(($(nproc) * 2))}

build_tests() {
  step "build: web" dev/web
  RUSTC_WRAPPER=${RUSTC_WRAPPER-$top/dev/rustc-unit-tests} step "build: Rust" cargo build --locked --workspace --bins --tests
  export LONGSPAN_BIN=${LONGSPAN_BIN:-$target/debug/longspan}
  LONGSPAN_TEST_NEXTEST=${LONGSPAN_TEST_NEXTEST:-$(dev/nextest)}
  # With this list nextest does not call the compiler again.
  "$LONGSPAN_TEST_NEXTEST" nextest list --locked --workspace --bins --tests --cargo-quiet \
    --list-type binaries-only --message-format json >"$step_logs/binaries.json"
}

nextest() { "$LONGSPAN_TEST_NEXTEST" nextest "$1" --binaries-metadata "$step_logs/binaries.json" "${@:2}"; }

# filterset SUITE: prints nextest's expression for the suite.
filterset() {
  local IFS='|' negation='' exception='' names=("$1")
  [ "$1" != quick ] || negation='not ' names=(system soak "${shares[@]}")
  # A module `soak` inside the system tier has variants of its tests.
  [ "$1" != system ] || exception=' & not test(/::soak::/)'
  echo "${negation}test(/(^|::)(${names[*]/\//::})::/)$exception"
}

# rust_tests SUITE: prints the suite's tests that match the filters.
rust_tests() { nextest list --message-format oneline --color never --filterset "$(filterset "$1")" "${filters[@]}"; }

# node_files SUITE: the same for its TypeScript files.
node_files() {
  local suite=(-F "/$1/")
  [ "$1" != quick ] || suite=(-vE '/(system|clients|soak)/')
  find tests web/test web/client/test -name '*.test.mjs' | sort | grep "${suite[@]}" |
    grep -Ff <(printf '%s\n' "${filters[@]}") || true
}

keep_matching_suites() {
  local suite matching=()
  for suite in "${suites[@]}"; do
    [ -z "$(rust_tests "$suite")$(node_files "$suite")" ] || matching+=("$suite")
  done
  [ ${#matching[@]} -gt 0 ] || fail "no test matches: ${filters[*]}"
  suites=("${matching[@]}")
}

locate_tools() {
  local tools tool
  tools=$(dev/test-tools "${suites[@]}")
  while read -r tool; do export "${tool?}"; done <<<"$tools"
}

# Builds the previous release, if a selected test runs it.
build_previous_release() {
  local suite tests=''
  for suite in "${suites[@]}"; do tests+=$(rust_tests "$suite"); done
  [[ $tests != *system::upgrade::* ]] || step "build: previous release" dev/previous-release
}

# run_suite SUITE: runs all of it, and adds what has failed to failed_steps.
run_suite() {
  local files file
  [ -z "$(rust_tests "$1" || echo unknown)" ] || run_rust "$1" || failed_steps+=("Rust tests of $1 (SIM_SHARE=$SIM_SHARE)")
  mapfile -t files < <(node_files "$1")
  if [ "$1" = quick ]; then
    [ ${#filters[@]} -gt 0 ] || limited dev/doctests || failed_steps+=(doctests)
    [ ${#files[@]} -eq 0 ] || run_node quick "${files[@]}" || failed_steps+=("TypeScript tests of $1")
  else
    for file in "${files[@]}"; do
      run_node "$1" "$file" || retry_node "$1" "$file" || failed_steps+=("$file")
    done
  fi
}

# limited PROGRAM…: ends the program and its children after twenty minutes, or at Ctrl-C.
limited() (
  timeout --verbose --kill-after=10 20m "$@" &
  trap 'kill $!; trap - INT; kill -INT $BASHPID' INT
  wait $!
)

run_rust() {
  local report=target/nextest/${NEXTEST_PROFILE:-default}/junit.xml tests test binary
  rm -f "$report"
  nextest run --filterset "$(filterset "$1")" "${filters[@]}" "${options[@]}" && return
  may_retry "$1" && tests=$(dev/timed-out "$report") || return
  while read -r -u 3 binary test; do
    note "Retried after a timeout: $test"
    nextest run --filterset "binary_id(=$binary) & test(=$test)" || return
  done 3<<<"$tests"
}

# run_node SUITE FILE…
run_node() {
  local runner=(node --test --test-concurrency="$NEXTEST_TEST_THREADS")
  # The tests of that share set up their networks themselves.
  [[ $1 != clients/* || $1 == clients/networks ]] || runner=(dev/browser-tests)
  rm -f "$step_logs/report.tap"
  limited "${runner[@]}" --test-reporter=spec --test-reporter-destination=stdout \
    --test-reporter=tap --test-reporter-destination="$step_logs/report.tap" "${@:2}"
}

retry_node() {
  may_retry "$1" && dev/timed-out "$step_logs/report.tap" >/dev/null || return
  note "Retried after a timeout: $2"
  run_node "$@"
}

# Only .ci/run allows it.
may_retry() { [[ -n ${LONGSPAN_TEST_RETRY:-} && ($1 == system || $1 == clients/*) ]]; }
