#!/bin/sh
# Puts the node in /var/lib/synod into service: its application, its passphrase, its units, and a checked backup.
# Usage, as root: sh enable.sh [--observe] [--backups FOLDER] [APPLICATION]
# APPLICATION is a module, or a folder with main.js.
# FOLDER replaces /var/backups/synod, also for later runs. It should be on a volume of another host.
#
# The script is the same for a founder, a new member, an observer and a restored node. It never touches the node's own
# files, and replaces neither installed code nor a stored passphrase. So after a failure you can run it again.
# It waits for no quorum, because the parties of a founding start at different times.
set -eu
umask 022
config=/var/lib/synod/config.json
passphrase=/etc/synod/passphrase
code=/srv/ledger
observing=/etc/systemd/system/synod.service.d/observe.conf
backing_up=/etc/systemd/system/synod-backup.service.d/folder.conf
hiding_backups=/etc/systemd/system/synod-app.service.d/backups.conf

fail() {
  printf 'enable: %s\n  %s\n' "$1" "$2" >&2
  exit 2
}

usage='Run: sh enable.sh [--observe] [--backups FOLDER] [APPLICATION]'
observe=
backups=
while :; do
  case ${1:-} in
  --observe) observe=yes ;;
  --backups)
    backups=${2:-}
    # The path goes into a unit, in which other characters have a meaning.
    case $backups in '' | [!/]* | *[!A-Za-z0-9/._-]*) fail '--backups needs an absolute path of letters, digits and ._- [enable-usage]' "$usage" ;; esac
    shift
    ;;
  *) break ;;
  esac
  shift
done
[ "$(id -u)" -eq 0 ] || fail 'only root can enable a node [enable-user]' 'Use sudo.'
[ $# -le 1 ] || fail 'too many arguments [enable-usage]' "$usage"
[ -f $config ] || fail "$config is missing [enable-no-node]" 'First run `synod genesis accept`, `synod genesis join`, `synod observe --init` or `synod restore`.'
[ -z "$backups" ] || [ -d "$(dirname "$backups")" ] || fail "$(dirname "$backups") is missing [enable-usage]" 'Mount the volume for the backups first.'
units=synod
if grep -q '"appSocket"' $config; then units='synod-app synod'; fi

if [ $# -eq 1 ]; then
  [ -f "$1" ] || [ -f "$1/main.js" ] || fail "$1 is not an application [enable-usage]" 'Give a module, or a folder with main.js.'
  [ "$units" != synod ] || fail "$config names no application [enable-usage]" "Leave out $1, or set appSocket to /run/synod-app/app.sock."
  # Only root may change the code. Links in a folder are not followed, because they could lead to a secret.
  draft=$(mktemp -d /srv/.synod-XXXXXX)
  trap 'rm -rf "$draft"' EXIT
  if [ -f "$1" ]; then cp -- "$1" "$draft/main.js"; else cp -RP -- "$1/." "$draft"; fi
  chmod -R u=rwX,go=rX "$draft"
  mv -T "$draft" $code 2>/dev/null || diff -rq --no-dereference "$draft" $code >/dev/null ||
    fail "$code holds other code [enable-other-code]" "If that code has never run, remove $code. Otherwise see docs/applications/upgrade-an-application.md."
fi

# The passphrase is in no argument and in no exported variable: printf is a part of the shell.
asked=
if [ ! -e $passphrase ]; then
  unset typed
  if [ -t 0 ]; then typed=$(systemd-ask-password --timeout=0 "Passphrase of the replica's key:"); else typed=$(head -n 1); fi
  install -D -m 0600 /dev/null $passphrase
  printf '%s\n' "$typed" >$passphrase
  sync $passphrase
  asked=yes
fi

if [ -n "$backups" ]; then
  [ -d "$backups" ] || install -d -o synod -g synod -m 0700 "$backups" ||
    fail "$backups cannot be made for the user synod [enable-backup]" 'Make that folder on the other host, and let this user write there.'
  mkdir -p "${backing_up%/*}" "${hiding_backups%/*}"
  printf '%s\n' '[Unit]' "RequiresMountsFor=$backups" '[Service]' "Environment=BACKUP_DIR=$backups" "ReadWritePaths=$backups" >$backing_up
  # A backup holds the replica's key, and a mounted volume may ignore the modes of its files.
  printf '%s\n' '[Service]' "InaccessiblePaths=-$backups" >$hiding_backups
fi

rm -f $observing
if [ -n "$observe" ]; then
  mkdir -p "${observing%/*}"
  printf '%s\n' '[Service]' 'Environment=OBSERVE=--observe' >$observing
fi
systemctl daemon-reload
before=$(systemctl show -P MainPID synod)
since=$(date +%s)
show_journal() { journalctl --no-pager -o cat -n 20 --since "@$since" -u synod-app -u "$1" >&2 || true; }
not_started() {
  [ "$before" != 0 ] || systemctl stop $units
  show_journal synod
  # The start is the test of a new passphrase.
  [ -z "$asked" ] || rm $passphrase
  fail 'the node has not started [enable-start]' "Remove the cause above, and run this again. If $passphrase is wrong, delete it first."
}
systemctl start $units || not_started
pid=$(systemctl show -P MainPID synod)
while sleep 2; do
  [ "$pid" != 0 ] && [ "$(systemctl show -P MainPID synod)" = "$pid" ] || not_started
  # Only exit code 1 means "not yet". A node without an HTTP API cannot be probed.
  code_of_probe=0
  notice=$(/opt/synod/bin/synod node probe $config 2>&1) || code_of_probe=$?
  [ $code_of_probe -eq 1 ] || break
done
# A probe that passes may still say that the node has no usable TLS certificate.
if [ $code_of_probe -eq 0 ] && [ -n "$notice" ]; then printf '%s\n' "$notice" >&2; fi
systemctl enable --quiet --now $units synod-backup.timer

if ! systemctl start synod-backup; then
  show_journal synod-backup
  fail 'the node runs, but has no checked backup [enable-backup]' 'Remove the cause above, or let the node catch up. Then run this again.'
fi
echo 'the node runs, starts at each boot, and is backed up daily; a first backup is checked'
folder=/var/backups/synod
if [ -e $backing_up ]; then folder=$(sed -n 's/^ReadWritePaths=//p' $backing_up); fi
volume=$(stat -L -c %d "$folder")
if [ ! -e $backing_up ] || [ "$volume" = "$(stat -c %d /)" ] || [ "$volume" = "$(stat -L -c %d $config)" ]; then
  echo "warning: $folder is on this host; copy it to another host every day, or run this again with --backups and a mounted folder"
fi
echo 'next: synod why --network /var/lib/synod'
