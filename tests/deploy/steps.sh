# Sourced by dev/test-deploy inside of the lab: what its steps are made of.
# shellcheck shell=bash
# shellcheck disable=SC2034,SC2154 # that script has some of the variables

. "$top/tests/deploy/machines.sh"
logs=${LOGS:-$MACHINES/logs}
mkdir "$logs"
# A copy: somebody may edit them while this runs.
cp -r "$top/ansible" "$MACHINES/ansible"
export ANSIBLE_CONFIG=$MACHINES/ansible/ansible.cfg
users=() # hosts from which somebody watches and chats
jobs=()  # those who chat
began=$(date +%s.%N)
last=$SECONDS
before=0 # messages
failed=
packaged='controller|relay|edge|monitoring' # the groups that have the package
# A sanity bound in ms: a busy machine must not fail the test. The aim is 500.
longest_pause=15000

# explain: after a failure, what the machines and the users' programs have to say about it.
explain() {
  local name
  for name in $(machines .); do
    [ -e "$MACHINES/$name/pid" ] || continue
    printf -- '-- %s\n' "$name"
    inside "$name" journalctl --boot --no-pager --output=cat --unit='longspan-*' --unit=etcd |
      grep -E ' (WARN|ERROR) |[Ff]ailed|panicked' | tail -n 4 || true
  done >&2
  tail -n 3 "$logs"/*.out | cut -c 1-200 >&2
}
trap '[ $? -eq 0 ] || explain' EXIT

# within SECONDS WHAT COMMAND…: waits until the command succeeds.
within() {
  local end=$((SECONDS + $1)) what=$2
  shift 2
  until "$@" >/dev/null 2>&1; do
    [ "$SECONDS" -lt "$end" ] || fail "$what: not in time"
    sleep 0.2
  done
}

# play PLAYBOOK [OPTION…]: runs it with $ansible. Its output is shown if it fails.
play() {
  local log=$logs/$1.log
  timeout 900 "$ansible" "$MACHINES/ansible/$1" "${@:2}" >"$log" 2>&1 && return
  grep -A 3 -E '^(fatal|\[?ERROR)' "$log" | cut -c 1-2000 >&2 || tail -n 20 "$log" >&2
  fail "$ansible ansible/$*"
}

# refused PATTERN PLAYBOOK [OPTION…]: it must fail, and give that reason.
refused() {
  ! timeout 900 "$ansible" "$MACHINES/ansible/$2" "${@:3}" >"$logs/$2.log" 2>&1 || fail "ansible/$2 reports success"
  grep -qE "\"msg\": .*$1" "$logs/$2.log" || { tail -n 40 "$logs/$2.log" | cut -c 1-2000 >&2; fail "ansible/$2 does not say: $1"; }
}

# unchanged PLAYBOOK [OPTION…]: runs it again, which must find nothing to do.
unchanged() {
  play "$@"
  grep -qE 'changed=[1-9]' "$logs/$1.log" || return 0
  awk '/^TASK/ { task = $0 } /^changed/ { print task, $0 }' "$logs/$1.log" >&2
  fail "a second ansible/$1 changes something"
}

# package REVISION: makes the Debian package, hardly compressed, and names it in $package.
package() {
  DPKG_DEB_COMPRESSOR_LEVEL=0 TARBALL_LEVEL=1 LONGSPAN=$(command -v longspan) \
    "$top/dev/package" --revision "$1" "$MACHINES/package-$1" >"$logs/package.log" 2>&1 ||
    { tail "$logs/package.log" >&2; fail "dev/package"; }
  package=$(echo "$MACHINES/package-$1"/*.deb)
}

# has_revision REVISION MACHINE…: fails unless they have that revision of the package.
has_revision() {
  local name
  for name in "${@:2}"; do
    [[ $(inside "$name" dpkg-query --show longspan) == *-"$1" ]] || fail "$name does not have revision $1 of the package"
  done
}

# install_package MACHINE: without Ansible.
install_package() {
  cp "$package" "$MACHINES/$1/root/root/longspan.deb"
  inside "$1" apt-get install -qq -y /root/longspan.deb >"$logs/$1.log" 2>&1 ||
    { tail "$logs/$1.log" >&2; fail "the package cannot be installed"; }
}

# json EXPRESSION: prints it, in Python, of the `value` on the standard input.
json() { python3 -c "import json, sys; value = json.load(sys.stdin); print($1)"; }

# ctl ARGUMENT…: the command line on the controller that leads. Waits while another one takes over.
ctl() {
  local name end=$((SECONDS + 30))
  while :; do
    for name in $(machines controller); do
      inside "$name" longspan "$@" </dev/null 2>"$logs/ctl.err" && return
    done
    grep -q ' leads' "$logs/ctl.err" && [ "$SECONDS" -lt "$end" ] || break
    sleep 0.5
  done
  cat "$logs/ctl.err" >&2
  return 1
}

# is_held: prints True if the backbone version is held, otherwise False.
is_held() { ctl -o json version | json 'value["hold"] is not None'; }

# on HOST NAME COMMAND…: a user's program, in the background. NAME.pid has its PID.
on() {
  # shellcheck disable=SC2016 # for the inner shell
  longspan-bench lab exec "$1" -- sh -c 'echo $$ >"$0"; exec "$@"' "$logs/$2.pid" "${@:3}" >"$logs/$2.out" 2>&1 </dev/null &
}

# edges HOST [PORT]: their addresses, those of its region first. Users go through them in this order.
edges() {
  awk -v host="$1" -v port="${2:+:$2}" '
    { region[$1] = $2; address[$1] = $3; if ($4 ~ /edge/) edge[++count] = $1 }
    END { for (far = 0; far < 2; far++) for (i = 1; i <= count; i++)
      if ((region[edge[i]] != region[host]) == far) print address[edge[i]] port }' "$MACHINES/list"
}

# teach HOST: publishes the sample lesson from there, with an encoder that goes where its edge sends it.
teach() {
  local token
  token=$(ctl key token --room math --identity ms-li --publish)
  # shellcheck disable=SC2046 # one word an edge
  on "$1" teacher python3 "$top/tests/deploy/publisher.py" "$top/lab/sample/sample-lesson.flv" math/teacher "$token" $(edges "$1" 1935)
}

# attend HOST OTHERS: watches the lesson from there, and chats with others (names with commas).
attend() {
  local token
  token=$(ctl key token --room math --identity "$1" --publish)
  users+=("$1")
  # shellcheck disable=SC2046 # one word an edge
  on "$1" "$1-watches" python3 "$top/tests/deploy/viewer.py" "$logs/$1.pauses" math/teacher "$token" $(edges "$1" 8080)
  # shellcheck disable=SC2046
  on "$1" "$1" python3 "$top/tests/deploy/member.py" "$logs/$1.messages" "$1" "$token" "$2" $(edges "$1" 8080)
  jobs+=($!)
  within 30 "$1 sees the lesson" test -s "$logs/$1.pauses"
}

# goodbye: the members say their last words, and check that they have heard everybody's.
goodbye() {
  local name job
  for name in "${users[@]}"; do kill "$(cat "$logs/$name.pid")"; done
  for job in "${jobs[@]}"; do wait "$job" || fail "a member misses messages"; done
  for name in teacher "${users[@]/%/-watches}"; do kill "$(cat "$logs/$name.pid")"; done
  users=()
}

# newest FILE FIELD: of the line that a measuring user wrote last.
newest() { tail -n 1 "$1" 2>/dev/null | awk -v field="$2" '{ print $field + 0 }'; }

# longest FILE: the longest time in ms since the last step.
longest() { awk -v since="$began" '$1 > since && $2 > most { most = $2 } END { print most + 0 }' "$1"; }

# step WHAT: prints what came out since the last one.
step() {
  local name pause pauses=() sent=0 wrong=0 slowest=0
  [ ${#users[@]} -eq 0 ] || sleep 1.1 # each has written a line since
  for name in "${users[@]}"; do
    pause=$(longest "$logs/$name.pauses")
    pauses+=("$pause")
    [ "$pause" -lt "$longest_pause" ] || failed="$name saw nothing for $pause ms"
    sent=$((sent + $(newest "$logs/$name.messages" 3)))
    wrong=$((wrong + $(newest "$logs/$name.messages" 5) + $(newest "$logs/$name.messages" 6)))
    pause=$(longest "$logs/$name.messages")
    [ "$pause" -le "$slowest" ] || slowest=$pause
  done
  printf '%4d s  %s' $((SECONDS - last)) "$1"
  [ ${#users[@]} -eq 0 ] ||
    printf ' (pauses: %s ms; messages: %d, lost or repeated: %d, slowest: %d ms)' "${pauses[*]}" $((sent - before)) "$wrong" "$slowest"
  echo
  [ "$wrong" -eq 0 ] || failed="messages were lost or repeated"
  [ -z "$failed" ] || fail "$failed"
  before=$sent
  last=$SECONDS
  began=$(date +%s.%N)
}

# strike MACHINE SERVICE: kills a service and waits until systemd has it back.
strike() {
  local pid
  pid=$(inside "$1" systemctl show --property=MainPID --value "$2")
  inside "$1" systemctl kill --signal=KILL "$2"
  # shellcheck disable=SC2016 # for the inner shell
  within 60 "$2 on $1 comes back" inside "$1" sh -c \
    'systemctl is-active "$1" && [ "$(systemctl show --property=MainPID --value "$1")" != "$2" ]' - "$2" "$pid"
}

# alone MACHINE: the package is all that `longspan up` needs. The sample lesson is seen in another region.
alone() {
  install_package "$1"
  inside "$1" longspan up --regions hk,sg -o json >"$logs/$1.json" 2>"$logs/$1.out" </dev/null &
  within 60 "longspan up" test -s "$logs/$1.json"
  within 30 "the sample lesson in another region" inside "$1" python3 -c '
import json, subprocess, sys, urllib.request
up = json.loads(sys.argv[1])
room, stream, edge = up["sample"]["room"], up["sample"]["stream"], up["regions"][1]["edge"]["http"]
token = subprocess.check_output(["longspan", "key", "token", "--room", room], text=True).strip()
with urllib.request.urlopen(f"{edge}/live/{room}/{stream}.flv?token={token}", timeout=5) as lesson:
    assert lesson.read(20000).startswith(b"FLV")' "$(cat "$logs/$1.json")"
}

# has_alert MACHINE NAME: whether the Prometheus there has loaded that rule.
has_alert() {
  inside "$1" python3 -c 'import sys, urllib.request
sys.exit(sys.argv[1] not in urllib.request.urlopen("http://127.0.0.1:9099/api/v1/rules").read().decode())' "$2"
}

# database MACHINE: installs Debian's PostgreSQL there, which accepts only TLS, and adds its variables to the inventory.
database() {
  local address files=$MACHINES/$1/root/etc/postgresql/15/main
  address=$(address "$1")
  database_machine=$1
  inside "$1" apt-get install -qq -y postgresql >"$logs/postgresql.log" 2>&1 ||
    { tail "$logs/postgresql.log" >&2; fail "PostgreSQL cannot be installed"; }
  local request=(openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256)
  "${request[@]}" -subj /CN=ca -keyout "$MACHINES/database-ca.key" -out "$MACHINES/database-ca.pem" 2>/dev/null
  "${request[@]}" -subj /CN=database -keyout "$files/key.pem" -out "$files/cert.pem" -CA "$MACHINES/database-ca.pem" \
    -CAkey "$MACHINES/database-ca.key" -addext basicConstraints=CA:false -addext "subjectAltName=IP:$address" 2>/dev/null
  printf "listen_addresses = '*'\nssl_cert_file = '%s/cert.pem'\nssl_key_file = '%s/key.pem'\n" \
    /etc/postgresql/15/main{,} >"$files/conf.d/longspan.conf"
  echo 'hostssl longspan longspan all scram-sha-256' >>"$files/pg_hba.conf"
  inside "$1" sh -c 'chown postgres /etc/postgresql/15/main/key.pem && systemctl restart postgresql@15-main'
  sql postgres "CREATE ROLE longspan LOGIN PASSWORD 'hush+@ hush'" 'CREATE DATABASE longspan OWNER longspan'
  cat >"$MACHINES/group_vars/all.yml" <<END
longspan_database_url: postgres://longspan:hush+%40%20hush@$address/longspan
longspan_database_ca: $MACHINES/database-ca.pem
longspan_database_countries: [HK]
END
}

# sql DATABASE STATEMENT…: runs them as the superuser, and prints the rows.
sql() {
  local name=$1
  shift
  inside "$database_machine" env -C / runuser -u postgres -- psql -XAtq -v ON_ERROR_STOP=1 -d "$name" "${@/#/--command=}"
}

# is_archived: whether the controllers use the database, and no history waits for it.
is_archived() { [ "$(ctl -o json database show | json 'value["state"], value["waiting"]')" = "connected 0" ]; }

# lose_history: replaces the database with an empty one.
lose_history() { sql postgres 'DROP DATABASE longspan WITH (FORCE)' 'CREATE DATABASE longspan OWNER longspan'; }
