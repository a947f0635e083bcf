# Starts a Kubernetes of one machine inside the box (box.sh). It has no DNS, and its bridge enforces no network policy.
mkdir -p /etc/kubernetes /etc/cni/net.d
cd /etc/kubernetes
serve() { "$@" >"/shared/$1.log" 2>&1 & }
openssl genrsa -out accounts.key 2048
echo 'secret,admin,1,system:masters' >tokens.csv
kubectl config set-cluster box --server=https://127.0.0.1:6443 --insecure-skip-tls-verify
kubectl config set-credentials admin --token=secret
kubectl config set-context box --cluster=box --user=admin
kubectl config use-context box
admin=--kubeconfig=/admin/.kube/config

cat >/etc/cni/net.d/bridge.conflist <<END
{ "cniVersion": "1.0.0", "name": "pods", "plugins": [{ "type": "bridge", "bridge": "pods", "isDefaultGateway": true,
  "hairpinMode": true, "ipam": { "type": "host-local", "subnet": "10.2.0.0/24" } }] }
END
cat >containerd.toml <<END
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "docker.io/library/sandbox:1"
restrict_oom_score_adj = true
disable_apparmor = true
cni = { bin_dir = "/usr/lib/cni" }
END
cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: { anonymous: { enabled: true }, webhook: { enabled: false } }
authorization: { mode: AlwaysAllow }
cgroupsPerQOS: false
enforceNodeAllocatable: []
evictionHard: { memory.available: 1Mi }
failSwapOn: false
imageGCHighThresholdPercent: 100
localStorageCapacityIsolation: false
oomScoreAdj: 0
END

# Docker has closed the forwarding between other bridges.
iptables -P FORWARD ACCEPT
serve containerd --config containerd.toml
serve etcd --data-dir /var/etcd --unsafe-no-fsync
serve kube-apiserver --etcd-servers=http://127.0.0.1:2379 --token-auth-file=tokens.csv --service-cluster-ip-range=10.3.0.0/24 \
  --service-account-issuer=https://box --service-account-key-file=accounts.key --service-account-signing-key-file=accounts.key
until kubectl get --raw /readyz; do sleep 1; done
serve kube-controller-manager $admin --leader-elect=false \
  --controllers=statefulset,serviceaccount,persistentvolume-binder,endpointslice,pvc-protection,pv-protection,garbagecollector,nodelifecycle
serve kube-scheduler $admin --leader-elect=false
serve kubelet $admin --config=kubelet.yaml
serve kube-proxy $admin --masquerade-all --oom-score-adj=0 --conntrack-max-per-core=0 \
  --conntrack-tcp-timeout-established=0 --conntrack-tcp-timeout-close-wait=0

for number in $(seq 9); do
  mkdir -p "/var/volumes/$number"
  cat <<END
---
apiVersion: v1
kind: PersistentVolume
metadata: { name: volume-$number }
spec:
  capacity: { storage: 20Gi }
  accessModes: [ReadWriteOncePod]
  local: { path: /var/volumes/$number }
  nodeAffinity: { required: { nodeSelectorTerms: [{ matchExpressions: [{ key: kubernetes.io/os, operator: Exists }] }] } }
END
done | kubectl apply -f -
until kubectl wait --for=condition=Ready node/box; do sleep 1; done
