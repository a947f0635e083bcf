#!/bin/sh
# Installs the release folder that contains this script, on a host or in an image. It starts nothing and needs no network.
# Usage, as root: sh install.sh [--tls CERTIFICATE KEY] [ID]
# --tls copies those two files to /etc/synod/tls.crt and tls.key, for the user `synod`.
# ID is the number of the user and group `synod`, if they are new; `synod-app` gets the next.
set -eu
umask 022

fail() {
  printf 'install: %s\n  %s\n' "$1" "$2" >&2
  exit 2
}

[ "$(id -u)" -eq 0 ] || fail 'only root can install [install-user]' 'Use sudo, or run bin/synod in this folder.'
command -v flock >/dev/null || fail 'the command flock is missing [install-flock]' 'Install the package util-linux.'
[ -L /opt/synod ] || [ ! -e /opt/synod ] || fail '/opt/synod is not a link [install-occupied]' 'Move it away.'

usage='Run: sh install.sh [--tls CERTIFICATE KEY] [ID]'
certificate=
if [ "${1:-}" = --tls ]; then
  [ -f "${2:-}" ] && [ -f "${3:-}" ] || fail "--tls needs the file of a certificate, and that of its key [install-usage]" "$usage"
  certificate=$(realpath -- "$2")
  key=$(realpath -- "$3")
  shift 3
fi
case "$*" in *[!0-9]*) fail 'only the number of a user may follow the options [install-usage]' "$usage" ;; esac
cd "$(dirname "$0")"

# Copy only the listed files, since an added file could replace a module. Then check the copy, which only root can change.
draft=$(mktemp -d /opt/.synod-XXXXXX)
trap 'rm -rf "$draft"' EXIT
cp SHA256SUMS "$draft"
{ cut -c 67- "$draft/SHA256SUMS" | xargs -d '\n' cp --parents -t "$draft" -- &&
  (cd "$draft" && sha256sum --check --strict --quiet SHA256SUMS >&2); } ||
  fail 'the files differ from SHA256SUMS [install-damaged]' 'Unpack the archive again.'
chmod -R u+w,go=rX "$draft"
"$draft/bin/synod" --version || fail 'this release does not run here [install-platform]' 'Install the package libatomic1 (Debian) or libatomic, or build a release for this processor and C library.'
target=/opt/synod-$(sha256sum <"$draft/SHA256SUMS" | cut -c 1-12)
[ -d "$target" ] || mv "$draft" "$target"

id=${1:-}
for user in synod synod-app; do
  getent group $user >/dev/null || groupadd --system ${id:+--gid "$id"} $user
  getent passwd $user >/dev/null ||
    useradd --system ${id:+--uid "$id"} --gid $user --home-dir /var/lib/$user --shell /usr/sbin/nologin $user
  install -d -o $user -g $user -m 0700 /var/lib/$user
  install -D -m 0644 "$target/$user.service" /etc/systemd/system/$user.service
  id=${id:+$((id + 1))}
done
install -m 0644 "$target/synod-backup.service" "$target/synod-backup.timer" /etc/systemd/system/
[ -d /var/backups/synod ] || install -d -o synod -g synod -m 0700 /var/backups/synod
# For an image: a new volume gets this owner and mode. On a host the unit makes the folder again.
install -d -o synod-app -g synod -m 2750 /run/synod-app
if [ -n "$certificate" ]; then
  [ "$certificate" -ef /etc/synod/tls.crt ] || install -D -m 0600 "$certificate" /etc/synod/tls.crt
  [ "$key" -ef /etc/synod/tls.key ] || install -D -m 0600 "$key" /etc/synod/tls.key
  chgrp synod /etc/synod/tls.crt /etc/synod/tls.key
  chmod 0640 /etc/synod/tls.crt /etc/synod/tls.key
fi
ln -sfn "$target" /opt/synod
ln -sfn /opt/synod/bin/synod /usr/local/bin/synod
echo "installed in $target; the next steps are in /opt/synod/lib/docs/manual/found-a-network.md"
