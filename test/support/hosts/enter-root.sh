#!/bin/sh
# Runs a command as process 1 in a root folder, as a container runtime would. All mounts are in a private namespace.
# Usage: enter-root.sh ROOT build CONTEXT TARGET COMMAND...
#        enter-root.sh ROOT run USER WORKDIR [VOLUME:TARGET]... -- COMMAND...
#        enter-root.sh ROOT boot CGROUP
set -eu
[ $$ -eq 1 ] || exec setpriv --pdeathsig KILL unshare --mount --propagation private --pid --ipc --uts --kill-child sh "$0" "$@"
root=$1 mode=$2
shift 2
mount --bind "$root" "$root"
mount -t proc proc "$root/proc"
mount --bind -o ro "$root/proc/sys" "$root/proc/sys"
mount -t tmpfs -o mode=755 tmpfs "$root/dev"
for device in null zero full random urandom tty ptmx; do cp -aL "/dev/$device" "$root/dev"; done

case $mode in
build)
  mount --bind -o ro "$1" "$root$2"
  shift 2
  exec chroot "$root" "$@"
  ;;
run)
  user=$1 workdir=$2
  shift 2
  while [ "$1" != -- ]; do
    mkdir -p "$root${1##*:}"
    mount --bind "${1%:*}" "$root${1##*:}"
    shift
  done
  shift
  mount -o remount,bind,ro "$root"
  exec chroot "$root" setpriv --reuid "${user%:*}" --regid "${user#*:}" --clear-groups --no-new-privs --pdeathsig KILL \
    env -C "$workdir" "$@"
  ;;
boot)
  # This is the machine's systemd. It sees only the root's own units and an empty control group, and cannot configure the kernel.
  mount --bind -o ro /usr "$root/usr"
  mount -t tmpfs -o mode=755 tmpfs "$root/run"
  mount -t sysfs -o ro sysfs "$root/sys" || mount --bind -o ro /sys "$root/sys"
  touch "$root/dev/console"
  mount --bind "$root/console" "$root/dev/console"
  echo 0 >"$1/cgroup.procs"
  exec unshare --cgroup chroot "$root" sh -ec '
    mount -t cgroup2 cgroup2 /sys/fs/cgroup
    mount --make-rshared /
    exec setpriv --bounding-set -sys_time,-sys_module,-sys_boot,-net_admin \
      env container=test SYSTEMD_UNIT_PATH=/etc/systemd/system /usr/lib/systemd/systemd --unit=synod.service --log-target=console'
  ;;
esac
