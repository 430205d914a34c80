# Sourced by dev/test-deploy after steps.sh: breaks the backbone, and recovers it with the playbooks and with the manual.
# shellcheck shell=bash
# shellcheck disable=SC2034,SC2154 # that script has some of the variables

cat "$top"/docs/operator/{maintenance,upgrades}.md >"$MACHINES/manual.md"
encryption_key=/etc/longspan-keys/encryption-key
# For runs that must fail, which otherwise wait two minutes.
impatient=(-e longspan_wait_s=30)

# configure_controllers: allows webhooks to the teacher's host, and gives the first controller an encryption key.
configure_controllers() {
  mkdir "$MACHINES/group_vars"
  cat >"$MACHINES/group_vars/controller.yml" <<END
longspan_settings:
  controller.outbound_allow: [$(address teacher)/32]
  controller.encryption_key: $encryption_key
END
  openssl rand -hex 32 | tee "$MACHINES/encryption-key" | inside ctl-hk install -D -m 644 /dev/stdin "$encryption_key"
}

# block HEADING N: prints the Nth shell block below that heading of the manual.
block() {
  awk -v heading="$1" -v wanted="$2" '
    /^```/ { is_open = !is_open; is_wanted = is_open && is_here && $0 == "```sh" && ++count == wanted; next }
    !is_open && sub(/^#+ /, "") { is_here = $0 == heading }
    is_wanted' "$MACHINES/manual.md" | grep . || fail "the manual has no block $2 below $1"
}

# follow MACHINE HEADING N [PLACEHOLDER=VALUE…]: runs that block in the machine's /root, and keeps its output.
follow() {
  local script value
  script=$(block "$2" "$3")
  for value in "${@:4}"; do
    script=$(sed -E "s|\b${value%%=*}\b|${value#*=}|g" <<<"$script")
  done
  [[ $script != *etcdctl* ]] || script=$(block "Back up etcd" 1)$'\n'$script
  inside "$1" env -C /root bash -e -o pipefail -c "$script" >"$logs/manual.out" 2>"$logs/manual.err" </dev/null ||
    { tail "$logs/manual.err" >&2; fail "the manual's \"$2\" on $1"; }
}

# follow_join MACHINE HEADING [PLACEHOLDER=VALUE…]: the second block, with the URL and token that the first has printed.
follow_join() {
  local url token
  read -r _ _ url _ token _ < <(grep '^longspan join' "$logs/manual.out")
  follow "$1" "$2" 2 "${@:3}" "URL=$url" "TOKEN=$token"
}

# carry FROM TO PATH…: copies files between machines.
carry() { inside "$1" tar -cP "${@:3}" | inside "$2" tar -xP; }

# wipe SERVICE MACHINE…: kills etcd or the controller, and deletes its files.
wipe() {
  local name files="/var/lib/longspan/controller /etc/default/longspan-controller ${encryption_key%/*}"
  [ "$1" != etcd ] || files=/var/lib/etcd/default
  for name in "${@:2}"; do
    inside "$name" sh -c "systemctl kill --signal=KILL $1; systemctl disable --quiet --now $1; rm -r $files"
  done
}

# state NODE: as `node ls` shows it.
state() { ctl -o json node show "$1" | json 'value["state"]'; }
is_in_state() { [ "$(state "$2")" = "$1" ]; }

# is_whole: whether all nodes are up, and all controllers are ready.
is_whole() {
  local name
  for name in $(machines controller); do
    [[ $(inside "$name" systemctl show --value -p StatusText longspan-controller) == ready* ]] || return
  done
  [ "$(ctl -o json node ls | json 'len(value) > 0 and all(node["up"] for node in value)')" = True ]
}

# notifies IDENTITY: somebody with this name joins the lesson, and the webhook must hear of it.
notifies() {
  # shellcheck disable=SC2046 # one word an edge
  on teacher visitor python3 "$top/tests/deploy/viewer.py" /dev/null math/teacher \
    "$(ctl key token --room math --identity "$1")" $(edges teacher 8080)
  within 90 "the webhook gets the event of $1" grep -q "participant.joined.*\"$1\"" "$logs/receiver.out"
  kill "$(cat "$logs/visitor.pid")"
}

roll_back_a_broken_release() {
  local broken=$MACHINES/broken relays controllers victim=
  mapfile -t relays < <(machines relay)
  mapfile -t controllers < <(machines controller)
  dpkg-deb --raw-extract "$package" "$broken"
  mv "$broken/usr/bin/longspan" "$broken/usr/bin/longspan.real"
  # shellcheck disable=SC2016 # for that script
  printf '#!/bin/sh\n[ "$1" != relay ] && exec longspan.real "$@"\n' | install /dev/stdin "$broken/usr/bin/longspan"
  sed -i '/^Version:/ s/-2$/-3/' "$broken/DEBIAN/control"
  dpkg-deb -Znone --build "$broken" "$broken.deb" >/dev/null
  # The second run must not take it any further.
  for _ in 1 2; do
    refused "Not in service: relay $victim" upgrade.yml -e "longspan_package=$broken.deb" "${impatient[@]}"
    # Ansible takes the relays in the order in which their surveys have finished.
    victim=$(grep -m 1 -oP 'Not in service: relay \K[\w-]+' "$logs/upgrade.yml.log")
    has_revision 3 "${controllers[@]}" "$victim"
    # shellcheck disable=SC2046 # one word a machine
    has_revision 2 $(machines relay | grep -vx "$victim")
  done
  [ "$(is_held)" = True ] || fail "a failed upgrade has released the version"
  step "stop at a release whose relays do not start"

  play upgrade.yml -e "longspan_package=$package"
  # shellcheck disable=SC2046 # one word a machine
  has_revision 2 $(machines "$packaged")
  is_whole || fail "a node is missing after the rollback"
  [ "$(is_held)" = False ] || fail "the version is still held after the rollback"
  step "roll back"

  cp "$broken.deb" "$MACHINES/${relays[0]}/root/root/broken.deb"
  cp "$package" "$MACHINES/${relays[0]}/root/root/good.deb"
  inside "${relays[0]}" apt-get install -qq -y /root/broken.deb >"$logs/broken.log" 2>&1
  within 60 "the broken relay is down" is_in_state down "${relays[0]}"
  follow "${relays[0]}" "Roll back" 1 PACKAGE=good.deb ROLE=relay
  within 60 "the relay is back" is_whole
  step "manual: roll back"
}

# expire MACHINE ROLE DAYS: stops the node, and gives it the certificate of a week that it got that long ago.
expire() {
  local files=$MACHINES/$1/root/var/lib/longspan/$2 ca=$MACHINES/ctl-hk/root/var/lib/longspan/controller/ca
  inside "$1" systemctl stop "longspan-$2"
  openssl x509 -in "$files/cert.pem" -x509toreq -key "$files/key.pem" -copy_extensions copy |
    faketime -f "-$3d" openssl x509 -req -copy_extensions copy -CA "$ca.pem" -CAkey "$ca.key" -days 7 -out "$logs/expired.pem" 2>/dev/null
  cat "$logs/expired.pem" >"$files/cert.pem"
}

bring_back_expired_nodes() {
  expire frankfurt edge 8
  expire frankfurt relay 200
  play site.yml -e "longspan_package=$package" --limit frankfurt
  is_whole || fail "site.yml reports success although a node is missing"
  [ "$(grep -c '^TASK.*Join with the token' "$logs/site.yml.log")" -eq 1 ] || fail "the relay alone should have joined again"
  ! inside frankfurt find /var/lib/longspan/relay ! -user longspan | grep . >&2 || fail "the relay does not own these files"
  step "bring back nodes that were off for 8 and for 200 days"

  ctl node revoke frankfurt-edge --reason stolen >/dev/null
  refused "Not in service: .*frankfurt-edge" site.yml -e "longspan_package=$package" --limit frankfurt "${impatient[@]}"
  ctl node unrevoke frankfurt-edge --reason found >/dev/null
  within 90 "the edge is back" is_whole
  step "report a node that cannot come back"
}

replace_lost_nodes() {
  lose relay-tokyo edge-tokyo
  within 60 "the relay is down" is_in_state down relay-tokyo
  play site.yml -e "longspan_package=$package" --limit relay-tokyo
  is_in_state up relay-tokyo || fail "site.yml reports success although the relay is missing"
  step "reinstall a lost relay"

  install_package edge-tokyo
  follow ctl-hk "Replace a relay or an edge" 1 ROLE=edge REGION=jp-tokyo
  follow_join edge-tokyo "Replace a relay or an edge" ROLE=edge ID=edge-tokyo
  within 60 "the edge is back" is_whole
  step "manual: replace an edge"
}

# made: what operators have made. The controllers' own audit records are left out.
made() {
  {
    ctl room policy
    ctl room ls | awk '{ print $1 }'
    ctl key ls
    ctl webhook ls | awk '{ print $1 }'
    ctl node ls | awk '{ print $1 }'
    ctl audit ls --limit 1000 | grep -v ' controller '
  } | tr -s ' ' | sort
}

# remember: notes what a backup must have. diverge: changes the store and the history after it.
remember() {
  ctl room policy math --messages 500 --reason "before the backup" >/dev/null
  within 60 "the history is in the database" is_archived
  within 60 "the policy is in effect" is_in_effect
  made >"$logs/made.before"
}
is_in_effect() { ctl room policy | grep "^math .* in effect$"; }
diverge() { ctl room policy physics --messages 100 --reason "lost change" >/dev/null; }

# is_restored: whether everything from before the backup is back, and nothing from `diverge`.
is_restored() {
  made >"$logs/made.after" && ! comm -23 "$logs"/made.{before,after} | grep . && ! grep "lost change" "$logs/made.after"
}

# accept_loss: the leader reports that `diverge` is lost. Its policy may stay in force until that is accepted.
accept_loss() {
  within 90 "the loss is reported" is_loss_reported
  ctl store accept --reason restored >/dev/null
}
is_loss_reported() { [ "$(ctl -o json store show | json 'value.get("store_loss") is not None')" = True ]; }

# restored NAME: fails unless the backbone is as it was saved, and works.
restored() {
  local name
  within 90 "all nodes are back" is_whole
  (within 60 "the restored backbone equals the saved one" is_restored) || { diff "$logs"/made.{before,after} >&2; exit 1; }
  for name in $(machines controller); do
    # shellcheck disable=SC2016 # for the inner shell
    inside "$name" sh -c 'grep -qz OUTBOUND_ALLOW "/proc/$(systemctl show --value -p MainPID longspan-controller)/environ"' ||
      fail "$name runs without its settings"
    inside "$name" cat "$encryption_key" | cmp - "$MACHINES/encryption-key" || fail "$name lacks the encryption key"
  done
  notifies "$1"
}

recording_state() { ctl -o json recording show "$1" | json 'value["state"]'; }
is_ready() { [ "$(recording_state "$1")" = ready ]; }

# record: starts a recording of the lesson, waits until an edge has some of it, and names it in $recording.
record() {
  recording=$(ctl -o json recording start math | json 'value["id"]')
  within 90 "an edge records" is_stored "$recording"
}
is_stored() { [ -n "$(find "$MACHINES"/*/root/var/lib/longspan/edge/data -path "*/$1/*" -type f -size +20k -print -quit)" ]; }

restore_with_the_playbook() {
  local controllers finished
  mapfile -t controllers < <(machines controller)
  printf 'longspan_backup_password: correct horse\nlongspan_backup_folder: %s\n' "$MACHINES/backups" >"$MACHINES/backup.yml"
  remember
  play backup.yml -e "@$MACHINES/backup.yml"
  local restore=(restore.yml -e "@$MACHINES/backup.yml" -e "longspan_backup=$(echo "$MACHINES"/backups/*.vault)")
  restore+=(-e "longspan_package=$package")
  refused "is healthy" "${restore[@]}"
  step "back up"

  diverge
  wipe etcd "${controllers[@]}"
  lose_history
  play "${restore[@]}"
  accept_loss
  restored after-etcd
  step "restore etcd and the database"

  record
  finished=$recording
  ctl recording stop math >/dev/null
  within 90 "the recording is ready" is_ready "$finished"
  record
  diverge
  lose "${controllers[@]}"
  lose_history
  refused "no controller is left" site.yml -e "longspan_package=$package"
  play "${restore[@]}"
  accept_loss
  restored after-everything
  step "restore the machines of all controllers and etcd, and the database"

  within 60 "the running recording is adopted" recording_state "$recording"
  ctl recording stop math >/dev/null
  within 120 "the running recording is finished" is_ready "$recording"
  follow ctl-hk "After restoring the store" 1
  within 60 "the finished recording is listed again" is_ready "$finished"
  step "find the recordings that are newer than the backup"

  remember
  wipe longspan-controller "${controllers[@]}"
  play "${restore[@]}"
  restored after-controllers
  step "restore all controllers, and keep the etcd and the database that have survived"
}

restore_with_the_manual() {
  local name members=() url
  url=$(sed -n 's/^longspan_database_url: //p' "$MACHINES/group_vars/all.yml")
  for name in $(machines etcd); do members+=("$name=https://$(address "$name"):2380"); done

  wipe etcd ctl-tokyo
  # It may have been etcd's leader.
  within 60 "etcd accepts a change" ctl room policy math --messages 300 --reason "lost member"
  follow ctl-hk "Replace an etcd member" 1 NAME=ctl-tokyo "PEER_URL=${members[2]#*=}"
  carry ctl-hk ctl-tokyo /root/member.env
  follow ctl-tokyo "Replace an etcd member" 2
  # The new member is needed for a majority.
  inside ctl-sg systemctl stop etcd
  within 60 "etcd accepts a change" ctl room policy math --messages 400 --reason "new member"
  inside ctl-sg systemctl start etcd
  step "manual: replace an etcd member"

  remember
  follow ctl-hk "Back up a controller" 1 "KEY_FILE=$encryption_key"
  follow ctl-hk "Back up etcd" 2
  follow "$database_machine" "Back up the database" 1 "URL=$url"
  step "manual: back up"

  diverge
  # shellcheck disable=SC2046 # one word a machine
  wipe longspan-controller $(machines controller)
  wipe etcd "${members[@]%%=*}"
  lose_history
  for name in "${members[@]}"; do
    [ "${name%%=*}" = ctl-hk ] || carry ctl-hk "${name%%=*}" /root/etcd.db
    follow "${name%%=*}" "Restore etcd" 1 "NAME=${name%%=*}" "PEER_URL=${name#*=}" "MEMBERS=$(IFS=,; echo "${members[*]}")"
  done
  follow ctl-hk "Restore a controller" 1
  within 60 "the controller is the leader" ctl node ls
  for name in ctl-sg ctl-tokyo; do
    follow ctl-hk "Replace a controller" 1 "ID=$name" REGION=sg
    carry ctl-hk "$name" /etc/default/longspan-controller "${encryption_key%/*}"
    inside "$name" sed -i "/ADMIN_LISTEN/ s/$(address ctl-hk)/$(address "$name")/" /etc/default/longspan-controller
    follow_join "$name" "Replace a controller" "ID=$name" "HOST=$(address "$name")"
  done
  follow "$database_machine" "Restore the database" 1 "URL=$url"
  accept_loss
  restored after-manual
  step "manual: restore etcd, a controller and the database, and replace the other controllers"
}

restore_the_embedded_store() {
  install_package alone
  inside alone sh -ec "longspan init --advertise $(address alone) && systemctl enable --quiet --now longspan-controller
    longspan tenant create north" >/dev/null
  follow alone "Back up a controller" 1 KEY_FILE=
  cp "$MACHINES/alone/root/root/controller.tar.gz" "$MACHINES"
  lose alone
  install_package alone
  cp "$MACHINES/controller.tar.gz" "$MACHINES/alone/root/root"
  follow alone "Restore a controller" 1
  within 30 "the embedded store has its tenant" inside alone longspan tenant show north
  step "manual: back up and restore the embedded store"
}

protect_the_only_copy() {
  local edge
  for edge in $(ctl -o json node ls | json '" ".join(node["id"] for node in value if node["role"] == "edge")') none; do
    [[ $(ctl recording ls --only-on "$edge") != *"$recording"* ]] || break
  done
  [ "$edge" != none ] || fail "no edge has the only copy of $recording"
  refused "only copy.*$recording.*recording move" remove.yml -e "longspan_remove=$edge"
  is_in_state up "$edge" || fail "remove.yml has drained or stopped $edge before it refused"
  is_stored "$recording" || fail "remove.yml has deleted the recording although it refused"
  play remove.yml -e "longspan_remove=$edge" -e longspan_force=true
  ! state "$edge" 2>/dev/null || fail "$edge is still listed"
  step "remove an edge with the only copy of a recording, but only by force"
}
