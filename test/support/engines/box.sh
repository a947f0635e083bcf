#!/usr/bin/env bash
# box.sh PROGRAMS SCRATCH: runs a shell for the engines in a box, until its standard input ends.
# The box has its own namespaces and control groups, no route to the outside, and SCRATCH/shared as /shared.
# It leaves this machine as it was, also after a failure. Docker and the kubelet would change the kernel's settings,
# so those are read-only, except for the box's own network.
set -euo pipefail
programs=$1 scratch=$2
hierarchies=$(awk '$3 ~ /^cgroup2?$/ { print $2, $3, $4 }' /proc/mounts)

if [ $$ -ne 1 ]; then
  groups=()
  clean_up() { for group in "${groups[@]}"; do find "$group" -depth -type d -exec rmdir {} +; done; }
  trap clean_up EXIT
  trap : INT TERM HUP
  while read -r mount _; do
    own=$(dirname "$(grep -rlx --include=cgroup.procs $$ "$mount" | head -n 1)")
    [ "$own" != . ]
    mkdir "$own/synod-box-$$"
    groups+=("$own/synod-box-$$")
    # A new cpuset of version 1 is empty.
    if [ -e "$own/tasks" ] && [ -e "$own/cpuset.cpus" ]; then cp "$own"/cpuset.{cpus,mems} "$own/synod-box-$$"; fi
  done <<<"$hierarchies"
  (
    for group in "${groups[@]}"; do echo $BASHPID >"$group/cgroup.procs"; done
    exec unshare --net --mount --propagation private --pid --ipc --uts --cgroup --kill-child bash "$0" "$@"
  )
  exit
fi

mkdir "$scratch"/{root,upper,overlay,var}
mount -t overlay -o "lowerdir=$programs,upperdir=$scratch/upper,workdir=$scratch/overlay" box "$scratch/root"
cd "$scratch/root"
mkdir -p proc sys dev run tmp shared var admin old
# The engines make overlays of their own, which cannot lie on an overlay.
mount --bind "$scratch/var" var
mount --bind "$scratch/shared" shared
for folder in dev run; do mount -t tmpfs -o mode=755 none $folder; done
ln -s /run var/run
cp -a /dev/{null,zero,full,random,urandom,tty} dev
mkdir dev/{pts,shm}
mount -t devpts -o newinstance,ptmxmode=666 none dev/pts
ln -s pts/ptmx /proc/self/fd dev
ln -s null dev/kmsg

mount -t proc none proc
mount --bind proc/sys/net proc/sys/net
mount --rbind proc/sys proc/sys
mount -o remount,bind,ro proc/sys
# The kubelet insists on these values.
for setting in vm/overcommit_memory=1 kernel/panic=10 kernel/panic_on_oops=1; do
  echo "${setting#*=}" >"run/${setting#*/}"
  mount --bind "run/${setting#*/}" "proc/sys/${setting%=*}"
done
mount -t sysfs -o ro none sys
mount -t tmpfs none sys/fs/cgroup
while read -r mount type options; do
  mkdir -p ".$mount"
  mount -t "$type" -o "$options" none ".$mount"
done <<<"$hierarchies"

hostname box
pivot_root . old
hash -r
umount -l /old
mount --make-rshared /
# In version 2, a group with children holds no process.
if [ -e /sys/fs/cgroup/cgroup.controllers ]; then
  mkdir /sys/fs/cgroup/init
  echo 1 >/sys/fs/cgroup/init/cgroup.procs
fi
echo 'root:x:0:0::/root:/bin/sh' >/etc/passwd
echo 'root:x:0:' >/etc/group
echo '127.0.0.1 localhost box' >/etc/hosts
echo 'nameserver 127.0.0.1' >/etc/resolv.conf
ip link set lo up
ip link add outside type bridge
ip address add 10.1.0.1/24 dev outside
ip link set outside up
ip route add default via 10.1.0.2
cd /shared
exec env -i PATH=/usr/sbin:/usr/bin:/conda/bin:/shared/release/bin HOME=/admin bash
