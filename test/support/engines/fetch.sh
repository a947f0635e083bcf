#!/usr/bin/env bash
# fetch.sh FOLDER MIRROR: unpacks Docker from Debian 13, and Kubernetes from conda-forge, into a new folder.
# No script of a Debian package runs, and nothing is installed on this machine.
set -euo pipefail
draft=$(mktemp -d "$1-XXXXXX")
trap 'rm -rf "$draft"' EXIT
cd "$draft"
mkdir -p lists/partial archives/partial root/usr/{bin,sbin,lib,lib64}
touch status
echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $2 trixie main" >sources.list
get=(apt-get -qq -y -o "Dir::State::Lists=$draft/lists" -o "Dir::State::Status=$draft/status" -o "Dir::Cache=$draft"
  -o "Dir::Etc::SourceList=$draft/sources.list" -o Dir::Etc::SourceParts=- -o APT::Sandbox::User=root)
"${get[@]}" update
"${get[@]}" --download-only --no-install-recommends install docker.io docker-cli docker-buildx docker-compose containerd \
  runc iptables containernetworking-plugins iproute2 bash dash coreutils findutils grep sed tar mount util-linux openssl curl \
  libstdc++6 libatomic1
for name in bin sbin lib lib64; do ln -s "usr/$name" "root/$name"; done
for package in archives/*.deb; do dpkg-deb --fsys-tarfile "$package" | tar -x --keep-directory-symlink -C root; done
for name in ip{,6}tables{,-save,-restore}; do ln -s xtables-nft-multi "root/usr/sbin/$name"; done
micromamba create -qy -p "$draft/root/conda" -c conda-forge kubernetes-{server,node,client}=1.34 etcd kubernetes-helm
mv root "$1"
