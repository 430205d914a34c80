# Sourced by scripts that `lab` runs: boots Debian machines on the lab's hosts and enters them.
# shellcheck shell=bash
#
# $MACHINES is a folder. `list` has a line for each host, NAME REGION ADDRESS GROUPS. NAME/pid is the PID of the machine's
# systemd-nspawn, whose only child is the machine's init.

# machines PATTERN: the names of those with a group that matches; "." is all.
machines() { awk -v groups="$1" '$4 ~ groups { print $1 }' "$MACHINES/list"; }

# address NAME: that of a host.
address() { awk -v name="$1" '$1 == name { print $3 }' "$MACHINES/list"; }

# inventory NAME…: prints one for Ansible, with these machines only.
inventory() {
  local name region address groups group
  printf '[all:vars]\nansible_connection=machine\nansible_become=false\nansible_python_interpreter=/usr/bin/python3\n'
  # The machines' repository lacks ffmpeg, which would take longer to install than all the rest.
  echo longspan_ffmpeg=False
  while read -r name region address groups; do
    [[ " $* " == *" $name "* ]] || continue
    for group in ${groups//+/ }; do
      printf '[%s]\n%s longspan_region=%s longspan_address=%s\n' "$group" "$name" "$region" "$address"
    done
  done <"$MACHINES/list"
}

# boot NAME…: starts them all, then waits until each has started what it starts by itself.
boot() {
  local name files
  for name in "$@"; do
    files=$MACHINES/$name
    mkdir -p "$files"/{root,work,upper} "/sys/fs/cgroup$CGROUP/$name"
    # volatile: nothing is synced to the disk, which packages and etcd would wait for most of the time.
    mount -t overlay "$name" -o "volatile,lowerdir=$TEMPLATE,upperdir=$files/upper,workdir=$files/work" "$files/root"
    # shellcheck disable=SC2016 # for the inner shell
    longspan-bench lab exec "$name" -- sh -c 'echo $$ | tee "$0/pid" >"$1/cgroup.procs"; shift; exec "$@"' \
      "$files" "/sys/fs/cgroup$CGROUP/$name" \
      systemd-nspawn --quiet --register=no --keep-unit --boot --directory="$files/root" --hostname="$name" \
      --network-namespace-path=/proc/self/ns/net --capability=CAP_NET_ADMIN --resolv-conf=off --timezone=off \
      --console=read-only </dev/null >"$files/console.log" 2>&1 &
  done
  for name in "$@"; do
    booted "$name" || { tail -n 5 "$MACHINES/$name/console.log" >&2; fail "$name does not boot"; }
  done
}

# lose NAME…: cuts their power, and boots empty machines in their place.
lose() {
  local name group
  for name in "$@"; do echo 1 >"/sys/fs/cgroup$CGROUP/$name/cgroup.kill"; done
  for name in "$@"; do
    group=/sys/fs/cgroup$CGROUP/$name
    within 30 "$name is off" grep -qx 'populated 0' "$group/cgroup.events"
    find "$group" -depth -type d -exec rmdir {} +
    umount --lazy "$MACHINES/$name/root"
    rm -rf --one-file-system "${MACHINES:?}/$name"
  done
  boot "$@"
}

# booted NAME: waits for 60 s at most.
booted() {
  local tries
  for ((tries = 0; tries < 300; tries++)); do
    case $(inside "$1" systemctl is-system-running 2>&1) in
      running) return ;;
      degraded) inside "$1" journalctl --boot --priority=warning --lines=10 >&2; return 1 ;;
    esac
    sleep 0.2
  done
  return 1
}

# inside NAME COMMAND…: runs a command in a machine as root.
inside() {
  local init
  init=$(cat "/proc/$(cat "$MACHINES/$1/pid")/task/"*/children) || return
  shift
  nsenter --target "${init%% *}" --all env -i HOME=/root PATH=/usr/sbin:/usr/bin:/sbin:/bin "$@"
}
