# Sourced by scripts that consist of steps: runs them in the foreground or the background, and prints their durations.
# shellcheck shell=bash

# A script that another one calls adds its steps to the caller's table.
owns_table=''
if [ -z "${STEP_TABLE:-}" ]; then
  STEP_TABLE=$(mktemp) owns_table=yes
  export STEP_TABLE
fi
step_logs=$(mktemp -d) current_step=''
declare -A background_steps=()

finish_steps() {
  local status=$?
  # Not killed: an interrupted package installation needs manual repair.
  [ ${#background_steps[@]} -eq 0 ] || say "Waiting for the steps in the background"
  wait
  rm -rf "$step_logs"
  [[ $status -eq 0 || -z $current_step ]] || say "Failed: $current_step"
  [ -n "$owns_table" ] || return 0
  if [ $status -eq 0 ]; then
    printf '\n%7s  %s\n' seconds step
    cat "$STEP_TABLE"
    printf '%7d  total\n' $SECONDS
  fi
  rm -f "$STEP_TABLE"
}
trap finish_steps EXIT

# record_step NAME START: adds a row to the table.
record_step() { printf '%7d  %s\n' $((SECONDS - $2)) "$1" >>"$STEP_TABLE"; }

# step NAME COMMAND…: runs the command.
step() {
  local start=$SECONDS
  current_step=$1
  say "== $1 ($(date +%T))"
  "${@:2}"
  record_step "$1" $start
  current_step=''
}

# start_step NAME PROGRAM…: starts the program in the background. `await_steps` shows its output.
start_step() {
  local start=$SECONDS
  {
    # A background command would ignore Ctrl-C.
    env --default-signal=INT,QUIT "${@:2}" >"$step_logs/$1" 2>&1 || exit
    record_step "$1 (in the background)" $start
  } &
  background_steps[$1]=$!
}

# await_steps: waits for the steps in the background, and exits if one failed.
await_steps() {
  local status=0
  for current_step in "${!background_steps[@]}"; do
    say "== $current_step, started in the background ($(date +%T))"
    wait "${background_steps[$current_step]}" || status=$?
    unset 'background_steps[$current_step]'
    cat "$step_logs/$current_step"
    [ $status -eq 0 ] || exit $status
  done
  current_step=''
}
