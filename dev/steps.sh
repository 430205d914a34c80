# Sourced by scripts that consist of steps: runs them in the foreground or the background, and prints their durations.
# shellcheck shell=bash

# A script that another one calls adds its steps to the caller's table.
owns_table=''
if [ -z "${STEP_TABLE:-}" ]; then
  STEP_TABLE=$(mktemp) owns_table=yes
  export STEP_TABLE
fi
step_logs=$(mktemp -d) current_step='' failed_steps=()
declare -A background_steps=()

finish_steps() {
  local status=$? name
  # Not killed: an interrupted package installation needs manual repair.
  [ ${#background_steps[@]} -eq 0 ] || say "Waiting for the steps in the background"
  # After a failure, only failed steps are shown, so that the failure stays near the end of the log.
  show_background_steps "$([ $status -eq 0 ] || echo failed)" || true
  rm -rf "$step_logs"
  [[ $status -eq 0 || -z $current_step ]] || failed_steps+=("$current_step")
  for name in "${failed_steps[@]}"; do say "Failed: $name"; done
  [ -n "$owns_table" ] || return 0
  if [ $status -eq 0 ]; then
    printf '\n%7s  %s\n' seconds step
    cat "$STEP_TABLE"
    printf '%7d  total\n' $SECONDS
  fi
  [ ! -f "$STEP_TABLE.notes" ] || cat "$STEP_TABLE.notes"
  rm -f "$STEP_TABLE" "$STEP_TABLE.notes"
}
trap finish_steps EXIT

# record_step NAME START: adds a row to the table.
record_step() { printf '%7d  %s\n' $((SECONDS - $2)) "$1" >>"$STEP_TABLE"; }

# note TEXT: prints it now, and again in the last lines.
note() { echo "$1" | tee -a "$STEP_TABLE.notes"; }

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

# show_background_steps [failed]: waits for each step in the background and prints its output. Fails if one of them failed.
show_background_steps() {
  local name status=0
  for name in "${!background_steps[@]}"; do
    say "== $name, started in the background ($(date +%T))"
    if wait "${background_steps[$name]}"; then
      [ -n "${1:-}" ] || cat "$step_logs/$name"
    else
      status=$? && failed_steps+=("$name")
      cat "$step_logs/$name"
    fi
    unset 'background_steps[$name]'
  done
  return $status
}

# await_steps: waits for the steps in the background, and exits if one failed.
await_steps() { show_background_steps || exit; }
