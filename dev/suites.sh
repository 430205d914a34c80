# Sourced by dev/test and .ci/run, after packages.sh and steps.sh: builds the test suites and runs them.
# shellcheck shell=bash

shares=20
export SIM_SHARE=${SIM_SHARE:-$(($(rotation) % shares + 1))/$shares}
# Property tests try the same cases in every run. Plain `cargo test` draws new ones.
export PROPTEST_RNG_SEED=${PROPTEST_RNG_SEED:-1}
# Most tests wait for real clocks and processes. With three per core, a slow machine stalls nodes for over a second.
export NEXTEST_TEST_THREADS=${NEXTEST_TEST_THREADS:-$(($(nproc) * 2))}

# locate VARIABLE COMMAND…: exports the path that the command prints, unless the variable is set.
locate() {
  local path
  [ ! -v "$1" ] || return 0
  path=$("${@:2}")
  export "$1=$path"
}

build_tests() {
  step "build: web" dev/web
  step "build: Rust" cargo build --locked --workspace --all-targets
  step "build: previous release" locate LONGSPAN_TEST_PREVIOUS_RELEASE dev/previous-release
  step "build: oldest release" locate LONGSPAN_TEST_OLDEST_RELEASE dev/previous-release --oldest
}

# Call this after dev/test-tools has ended.
locate_tools() {
  export LONGSPAN_BIN=${LONGSPAN_BIN:-$target/debug/longspan}
  export LONGSPAN_TEST_ETCD=${LONGSPAN_TEST_ETCD:-/usr/bin/etcd}
  locate LONGSPAN_TEST_ETCD_35 dev/etcd-3.5
  locate LONGSPAN_TEST_PLAYERS dev/players
  locate LONGSPAN_TEST_FFMPEG dev/ffmpeg
  locate LONGSPAN_TEST_MINIO dev/minio
  locate LONGSPAN_TEST_NGINX dev/nginx
  locate LONGSPAN_TEST_NGINX_RTMP dev/nginx-rtmp
  locate LONGSPAN_TEST_COTURN dev/coturn
  locate LONGSPAN_TEST_MEDIAMTX dev/mediamtx
  locate LONGSPAN_TEST_AIORTC dev/aiortc
  locate LONGSPAN_TEST_LIVEKIT dev/livekit
  locate LONGSPAN_TEST_OPENAPI_CLIENT dev/openapi-client
  locate LONGSPAN_TEST_NEXTEST dev/nextest
}

nextest() { "$LONGSPAN_TEST_NEXTEST" nextest "$@"; }

# test_rust ARGUMENT…: the arguments are those of `cargo nextest run`.
test_rust() { step "test: Rust (SIM_SHARE=$SIM_SHARE)" nextest run "$@"; }

test_docs() { step "test: doctests" dev/doctests; }

# Browsers and ffmpeg play media in real time, so one of their files runs per two cores. The others run side by side.
test_typescript() {
  local files=(web/client/test/*.test.mjs web/test/*.test.mjs) media others
  local p2p=web/client/test/real-p2p.test.mjs # its peers find each other only on loopback
  local plays_media='chromium\.mjs|-page\.mjs|child_process'
  mapfile -t media < <(grep -lE "$plays_media" "${files[@]}" | grep -vxF "$p2p")
  mapfile -t others < <(grep -LE "$plays_media" "${files[@]}")
  step "test: TypeScript" node --test --test-concurrency=$(($(nproc) * 2)) "${others[@]}"
  step "test: TypeScript, in browsers" dev/browser-tests --test-concurrency=$((($(nproc) + 1) / 2)) "${media[@]}"
  step "test: TypeScript, P2P" node --test "$p2p"
  # These clients need the whole CPU, as do those of the last mile. An edge pauses the video of one that falls behind.
  await_steps
  step "test: LiveKit's SDKs" dev/browser-tests --test-concurrency=1 tests/livekit/*.test.mjs
}

# The limit is below the aim of 98 %, because this is a debug build on a machine that may be busy.
test_last_mile() { step "test: last mile" dev/last-mile --binary "$LONGSPAN_BIN" --seconds 8 --min-heard 85 rtt-300 rate-500; }
