# shellcheck shell=bash
# The hidden steps of docs/runbooks/recovery.md: the disasters, and the checks after each procedure.
#
# Two clusters are added after the backup: `lab` has pachd alone, and `payroll` enrolls itself.

tests=$MANUAL/../tests
attributes=(--region eu --tier production --label team=hr)

# Repeats a command for up to two minutes.
eventually() {
  local deadline=$((SECONDS + 120))
  until "$@"; do
    if [ "$SECONDS" -ge "$deadline" ]; then
      echo "still fails: $*"
      return 1
    fi
    sleep 1
  done
}

install_bundles() {
  local name
  for name in a b c; do
    ssh "$name.example" sudo muster install "$@" <"installation/bundles/$name.tar" || return
  done
}

install_group() {
  muster init --url https://muster.example --replica a.example,b.example,c.example --backup-to /srv/backups &&
    install_bundles &&
    muster status --wait 2m --voters 3 &&
    muster policy create readers --selector team=hr --group hr --role repoReader --yes
}

force_new_group() {
  local recover=(ssh "$1.example" sudo -u muster muster recover force-new-group --data /var/lib/muster) lost
  mapfile -t lost < <("${recover[@]}" -o json | jq -r '"--lost=" + .most_advanced_first[0].others[].replica')
  "${recover[@]}" --survivor "$1" "${lost[@]}"
}

has_three_voters() {
  muster replica list 2>/dev/null | grep '3 of 3 voters'
}

wait_for_voters() {
  eventually has_three_voters
}

check_group() {
  # A restore moves the group's time some seconds ahead of the clocks.
  eventually muster replica list && muster restore status | grep 'not in quarantine'
}

back_up() {
  muster backup create
}

last_backup() {
  basename "$(printf '%s\n' /srv/backups/*manual* | sort | tail -n 1)"
}

start_pachd() {
  MUSTER=muster PYTHONDONTWRITEBYTECODE=1 PYTHONPATH=$tests/kubernetes \
    "$tests/../target/python/hosts/bin/python" "$tests/manual/run_pachd.py" "$1" >"$1.log" 2>&1 &
  eventually test -s "$1.port"
}

# Runs a command with the cluster `lab` as the active context.
pachctl() {
  muster config set active-enterprise-context muster.example &&
    muster connect "grpc://127.0.0.1:$(cat lab.port)" --alias lab &&
    muster "$@" &&
    muster config set active-context muster.example
}

has_role() {
  jq --exit-status '.["group:hr"] == ["repoReader"]' payroll.roles
}

lacks_role() {
  jq --exit-status '(.["group:hr"] // []) == []' payroll.roles
}

wait_for_lost_role() {
  eventually lacks_role
}

add_clusters() {
  start_pachd lab && start_pachd payroll || return
  pachctl enterprise register --id lab || return

  muster cluster enrollment-token create --cluster payroll --reusable "${attributes[@]}" >enrollment-token || return
  openssl rand -hex 32 >payroll.root-token
  muster agent --enterprise-server grpcs://muster.example:443 --ca-cert installation/tls/api-ca.crt --id payroll \
    --url https://payroll.example --cluster "grpc://127.0.0.1:$(cat payroll.port)" --record payroll.record \
    --enrollment-token-file enrollment-token --root-token-file payroll.root-token --listen 127.0.0.1:0 \
    --interval 5s >agent.log 2>&1 &
  eventually has_role
}

# No scheduled backup may have the new clusters.
lose_all_data() {
  local name
  for name in a b c; do
    ssh "$name.example" sudo systemctl stop muster || return
  done
  find /srv/backups -name '*.snap' -newer "/srv/backups/$(last_backup)" -delete
}

# Prints the command of the checklist that has this text.
repair_command() {
  muster restore status -o json | jq --exit-status --raw-output --arg text "$1" '.steps[].commands[] | select(contains($text))'
}

follow_checklist() {
  local register enroll
  eventually repair_command --id=lab && eventually repair_command --cluster=payroll || return
  register=$(repair_command --id=lab) enroll=$(repair_command --cluster=payroll)
  eval "$register" || return
  eval "${enroll%% --region *} ${attributes[*]}" >new-token && mv new-token enrollment-token || return
  eventually is_repaired
}

is_repaired() {
  muster restore status -o json | jq --exit-status '.strays == []' && has_attributes
}

has_attributes() {
  muster cluster describe payroll -o json |
    jq --exit-status '.tier == "production" and .region == "eu" and .labels.team == "hr" and .management.policies_applied'
}

is_accepted() {
  tail -n 1 "$1.heartbeats" | grep OK
}

check_clusters() {
  eventually has_attributes && sleep 3 && eventually has_role || return
  eventually is_accepted lab && eventually is_accepted payroll || return
  ! grep 'not valid' ./*.heartbeats
}

# The steps of "Restore a group" for a group that still runs.
go_back_to() {
  local name
  for name in a b c; do
    ssh "$name.example" 'sudo systemctl stop muster && sudo rm -r /var/lib/muster' || return
  done
  install_bundles --restore "$1" && wait_for_voters && muster restore confirm --yes
}

# Undoes "Go back to a backup" with the backup of its first step, which lacks the policy.
go_forward_again() {
  go_back_to "$(last_backup)" || return
  muster policy list -o json >policies.json && ! grep readers policies.json
}
