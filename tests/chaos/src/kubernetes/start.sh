# Starts a Kubernetes node in the present directory, with the OCI archive $IMAGE. It needs namespaces
# of its own, and the bridge of `folkmoot_e2e::network`.
node=10.77.0.254
hostname node
start() { "$@" >"$1.log" 2>&1 & }
await() { until "$@"; do sleep 1; done; }

# The kubelet and containerd have fixed paths here, and the kubelet would tune the machine's kernel.
mount --make-rshared /
for path in /var/log /var/lib; do mount -t tmpfs tmpfs $path; done
for path in /proc/sys/vm /proc/sys/kernel; do mount --bind -o ro $path $path; done
for setting in vm/overcommit_memory=1 kernel/panic=10 kernel/panic_on_oops=1; do
    file=$(mktemp -p /run)
    echo "${setting#*=}" >"$file"
    mount --bind "$file" "/proc/sys/${setting%=*}"
done
# With control groups of version 1, the containers stay within the limits of this process.
for group in $(awk '$3 == "cgroup" { print $2 ":" $4 }' /proc/mounts); do
    umount "${group%:*}"
    mount -t cgroup -o "${group#*:}" cgroup "${group%:*}"
done
echo 1 >/proc/sys/net/ipv4/ip_forward
ip route add 10.78.0.0/24 dev bridge

openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=node -keyout ca.key -out api-ca.pem
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=api -CA api-ca.pem -CAkey ca.key -keyout api.key -out api.pem \
    -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:$node,IP:10.78.0.1,DNS:kubernetes.default.svc
token=$(openssl rand -hex 16)
echo "$token,admin,1,system:masters" >tokens.csv
kubectl config set-cluster test --server https://$node:6443 --certificate-authority api-ca.pem --embed-certs
kubectl config set-credentials admin --token "$token"
kubectl config set-context test --cluster test --user admin
kubectl config use-context test
start etcd --data-dir /run/etcd --listen-peer-urls http://127.0.0.1:2380 \
    --listen-client-urls http://127.0.0.1:2379 --advertise-client-urls http://127.0.0.1:2379
start kube-apiserver --etcd-servers http://127.0.0.1:2379 --bind-address $node \
    --advertise-address $node --authorization-mode RBAC --service-cluster-ip-range 10.78.0.0/24 \
    --tls-cert-file api.pem --tls-private-key-file api.key --token-auth-file tokens.csv \
    --service-account-issuer test --service-account-key-file api.key \
    --service-account-signing-key-file api.key --kubelet-preferred-address-types InternalIP

mkdir cni
cat >cni/pods.conflist <<END
{"cniVersion": "0.4.0", "name": "pods", "plugins": [{"type": "bridge", "bridge": "bridge", "mtu": 1280,
  "hairpinMode": true, "ipam": {"type": "host-local", "routes": [{"dst": "0.0.0.0/0"}], "ranges": [[
    {"subnet": "10.77.0.0/24", "rangeStart": "10.77.0.100", "rangeEnd": "10.77.0.250", "gateway": "$node"}]]}}]}
END
cat >containerd.toml <<END
version = 2
root = "$PWD/containerd"
[plugins."io.containerd.internal.v1.opt"]
path = "$PWD/opt"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:1"
restrict_oom_score_adj = true
[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "/usr/lib/cni"
conf_dir = "$PWD/cni"
END
start containerd --config containerd.toml
# Each pod needs a container that only holds its namespaces.
mkdir pause
cp "$(command -v busybox)" pause
printf 'FROM scratch\nCOPY busybox /\nENTRYPOINT ["/busybox", "sleep", "infinity"]\n' >pause/Containerfile
buildah --storage-driver vfs build --quiet --pull-never --isolation chroot \
    --tag oci-archive:pause.tar:localhost/pause:1 pause
await ctr version
for image in pause.tar "$IMAGE"; do ctr --namespace k8s.io images import "$image"; done

await kubectl get --raw /readyz
start kube-controller-manager --kubeconfig kubeconfig --secure-port 0 --leader-elect=false \
    --flex-volume-plugin-dir "$PWD/flex" --root-ca-file api-ca.pem
start kube-scheduler --kubeconfig kubeconfig --secure-port 0 --leader-elect=false
cat >Corefile <<END
.:53 {
    bind $node
    # containerd forwards ports to this name.
    hosts /dev/null {
        127.0.0.1 localhost
        fallthrough
    }
    kubernetes cluster.local {
        kubeconfig kubeconfig test
    }
    cache 30
}
END
start coredns
cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
address: $node
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
clusterDNS: [$node]
clusterDomain: cluster.local
resolvConf: ""
# Pods see a changed Secret after this time.
syncFrequency: 10s
cgroupsPerQOS: false
enforceNodeAllocatable: []
failCgroupV1: false
failSwapOn: false
makeIPTablesUtilChains: false
oomScoreAdj: 0
imageGCHighThresholdPercent: 100
evictionHard: {nodefs.available: "0%", imagefs.available: "0%"}
volumePluginDir: $PWD/flex
END
start kubelet --config kubelet.yaml --kubeconfig kubeconfig --root-dir "$PWD/kubelet" \
    --cert-dir "$PWD/kubelet/pki" --node-ip $node
await kubectl wait --for condition=Ready --timeout 1s node/node
# The size of the table of connections belongs to the whole machine, so it stays as it is.
start kube-proxy --kubeconfig kubeconfig --masquerade-all --oom-score-adj 0 --conntrack-max-per-core 0
await kubectl get serviceaccount default
kubectl label namespace default pod-security.kubernetes.io/enforce=restricted
