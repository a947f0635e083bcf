#!/bin/sh
# Boots a new host of the drill, as process 1 of new namespaces. It prints its process id, and then becomes this machine's systemd.
# The host shares /usr, read-only, and has its own /etc, /opt, /srv and /var. Its /var/lib is a small disk.
# Usage: boot.sh ROOT NAME CGROUP SHARED
set -eu
umask 022
root=$1 name=$2 group=$3 shared=$4
read -r outer _ </proc/self/stat
hostname "$name"
mkdir -m 755 "$root"
mount --bind "$root" "$root"
cd "$root"
mkdir -p usr local/bin proc sys dev run opt srv media var/lib var/log var/cache etc/systemd/system/service.d
mkdir -m 1777 tmp var/tmp
for folder in bin sbin lib lib64; do ln -s "usr/$folder" "$folder"; done

cp -aL /etc/os-release /etc/ld.so.cache /etc/login.defs etc
cp -a /etc/alternatives etc
echo 'root:x:0:0::/:/bin/sh' >etc/passwd
echo 'root:x:0:' >etc/group
echo '127.0.0.1 localhost' >etc/hosts
touch etc/machine-id console

# Linux has no namespace for the wall clock. So each Node adds the milliseconds in /etc/clock-error to its time.
echo 0 >etc/clock-error
cat >etc/clock.cjs <<'END'
const real = Date.now;
let [errorMs, readAt] = [0, -Infinity];
Date.now = () => {
  if (performance.now() - readAt > 200)
    [errorMs, readAt] = [Number(require('node:fs').readFileSync('/etc/clock-error', 'utf8')), performance.now()];
  return real() + errorMs;
};
END

# These are the only units besides those of the release.
units=etc/systemd/system
for target in sysinit basic timers shutdown; do echo '[Unit]' >"$units/$target.target"; done
printf '%s\n' '[Unit]' Wants=systemd-journald.service >$units/multi-user.target
printf '%s\n' '[Unit]' DefaultDependencies=no '[Socket]' ListenDatagram=/run/systemd/journal/socket \
  ListenStream=/run/systemd/journal/stdout PassCredentials=yes SocketMode=0666 >$units/systemd-journald.socket
printf '%s\n' '[Unit]' DefaultDependencies=no Requires=systemd-journald.socket After=systemd-journald.socket \
  '[Service]' ExecStart=/lib/systemd/systemd-journald StandardOutput=null >$units/systemd-journald.service
printf '%s\n' '[Service]' 'Environment=NODE_OPTIONS=--require=/etc/clock.cjs NODE_COMPILE_CACHE=/var/cache' \
  ReadWritePaths=/var/cache >$units/service.d/drill.conf

mount -t proc proc proc
mount --bind -o ro proc/sys proc/sys
mount -t sysfs -o ro sysfs sys || mount --bind -o ro /sys sys
mount -t tmpfs -o mode=755 tmpfs run
mount -t tmpfs -o mode=755 tmpfs dev
for device in null zero full random urandom tty ptmx; do cp -aL "/dev/$device" dev; done
mkdir -m 1777 dev/shm
ln -s /proc/self/fd dev/fd
touch dev/console
mount --bind console dev/console
mount --bind -o ro /usr usr
mount --bind local usr/local
mount --bind -o ro "$shared/releases" media
mount --bind "$shared/compiled" var/cache
mount -t tmpfs -o mode=755,size=400m tmpfs var/lib
# The replica's folder is a mounted volume, as on many real hosts.
mkdir -p var/lib/synod/lost+found
chmod 700 var/lib/synod/lost+found
mount --bind var/lib/synod var/lib/synod

echo 0 >"$group/cgroup.procs"
echo "$outer"
exec unshare --cgroup chroot . sh -ec '
  mount -t cgroup2 cgroup2 /sys/fs/cgroup
  mount --make-rshared /
  exec setpriv --bounding-set -sys_time,-sys_module,-sys_boot,-net_admin env -i container=drill \
    SYSTEMD_UNIT_PATH=/etc/systemd/system /usr/lib/systemd/systemd --unit=multi-user.target --log-target=journal'
