#!/bin/bash
# kubernetes.sh KVSERVER TOOLS: runs the commands of src/manual/kubernetes.md against a real API server, for
# `make test-kubernetes`. TOOLS is the directory with etcd, kube-apiserver, kube-controller-manager and kubectl.
# The controllers create pods and claims, but no kubelet runs them. This script marks them as ready.
#
# Everything runs in a network namespace that has only a loopback device, and in a namespace of processes that ends with
# this script.
set -euo pipefail
if [ $$ != 1 ]; then
  exec unshare --map-root-user --net --pid --fork --kill-child --mount-proc bash "$0" "$@"
fi
ip link set lo up
PATH=$(realpath "$2"):$(dirname "$(realpath "$1")"):$PATH
page=$PWD/src/manual/kubernetes.md
work=$(mktemp -d)
trap '[ $? = 0 ] || tail -n 5 "$work"/*.log; kill -9 $(jobs -p); wait 2>/dev/null; rm -rf "$work"' EXIT
cp lua/install/kubernetes/* "$work"
cd "$work"
export HOME=$work KUBECONFIG=$work/kubeconfig

# expect TEXT COMMAND...: waits until the command prints this text.
expect() {
  local wanted=$1 got deadline=$((SECONDS + 300))
  shift
  until got=$("$@" 2>&1 | xargs -d '\n') && [ "$got" = "$wanted" ]; do
    if ((SECONDS > deadline)); then echo "$*: expected \"$wanted\", got \"$got\""; exit 1; fi
    sleep 2
  done
}

secret=$(openssl rand -hex 16)
echo "$secret,admin,admin,system:masters" >tokens.csv
openssl ecparam -name prime256v1 -genkey -noout -out accounts.key
etcd --data-dir etcd --listen-client-urls http://127.0.0.1:2379 --advertise-client-urls http://127.0.0.1:2379 \
  --listen-peer-urls http://127.0.0.1:2380 >etcd.log 2>&1 &
kube-apiserver --etcd-servers http://127.0.0.1:2379 --bind-address 127.0.0.1 --advertise-address 127.0.0.1 \
  --endpoint-reconciler-type none --cert-dir server --token-auth-file tokens.csv \
  --service-account-issuer https://127.0.0.1:6443 --service-account-key-file accounts.key \
  --service-account-signing-key-file accounts.key --service-cluster-ip-range 10.0.0.0/24 >apiserver.log 2>&1 &
{
  kubectl config set-cluster test --server https://127.0.0.1:6443 --certificate-authority server/apiserver.crt
  kubectl config set-credentials admin --token "$secret"
  kubectl config set-context test --cluster test --user admin
  kubectl config use-context test
} >/dev/null
expect ok kubectl get --raw /readyz
kube-controller-manager --kubeconfig kubeconfig --secure-port 0 --leader-elect=false \
  --controllers statefulset,serviceaccount,pvc-protection,disruption >controllers.log 2>&1 &
expect serviceaccount/default kubectl get serviceaccount -o name
kubectl label namespace default pod-security.kubernetes.io/enforce=restricted

# set_ready POD True|False: reports the state of a pod, as a kubelet does.
set_ready() {
  kubectl patch pod "$1" --subresource status --type merge --patch '{"status": {"phase": "Running", "conditions":
    [{"type": "Ready", "status": "'"$2"'", "lastTransitionTime": "'"$(date -u +%FT%TZ)"'"}]}}'
}
# Each pod is ready, unless the directory `down` has a file with its name.
mkdir down
while sleep 1; do
  kubectl get pods -o 'jsonpath={range .items[*]}{.metadata.name} {.status.conditions[0].status}{"\n"}{end}' |
    while read -r pod ready; do
      if [ -e "down/$pod" ]; then wanted=False; else wanted=True; fi
      [ "$ready" = $wanted ] || set_ready "$pod" $wanted
    done || true # a pod can be deleted meanwhile
done >kubelet.log 2>&1 &

# run_block SECTION [NUMBER]: runs a ```sh block, without the commands that need a running container.
run_block() {
  awk -v title="## $1" -v wanted="${2:-1}" '/^## / { inside = $0 == title }
    /^```/ { number += inside && /sh$/; open = /sh$/; next }
    inside && open && number == wanted && !/^kubectl exec /' "$page" >block.sh
  [ -s block.sh ] || { echo "the section $1 has no block ${2:-1}"; exit 1; }
  timeout 600 bash -e -o pipefail block.sh
}
# expect_pods COUNT: waits until the StatefulSet has this number of pods and claims.
expect_pods() {
  expect "$(seq -s ' ' -f 'pod/kvserver-%g' 0 $(($1 - 1)))" kubectl get pods -o name
  expect "$(seq -s ' ' -f 'persistentvolumeclaim/data-kvserver-%g' 0 $(($1 - 1)))" kubectl get pvc -o name
}
field() { kubectl get "$1" -o "jsonpath={$2}"; }
has_new_claim() { [ "$(field pvc/data-kvserver-1 .metadata.uid)" != "$old_claim" ] && echo yes; }

run_block Deploying 1
run_block Deploying 2
expect_pods 3
expect 3 field pdb/kvserver .status.expectedPods
expect kvserver-0.kvserver-members field pod/kvserver-0 '.spec.hostname}.{.spec.subdomain'
config=$(field pod/kvserver-0 '.spec.volumes[?(@.name=="config")].configMap.name')
field "configmap/$config" '.data.pod\.lua' | cmp - pod.lua
run_block Deploying 1 # renews the certificates
field secret/kvserver-tls '.data.kvserver-4\.pem' | base64 -d | cmp - tls/kvserver-4.pem

# An update begins while two pods are down. It must not stop a ready pod until both are back.
uids() { kubectl get pods "$@" -o 'jsonpath={.items[*].metadata.uid}'; }
touch down/kvserver-0 down/kvserver-1
expect 1 field pdb/kvserver .status.currentHealthy
all=$(uids) others=$(uids kvserver-0 kvserver-2)
echo '-- a change' >>pod.lua
run_block Updating >rollout.log &
rollout=$!
expect "Waiting: the disruption budget does not allow a restart of kvserver-1." tail -n 1 rollout.log
[ "$(uids)" = "$all" ]
rm down/kvserver-0
expect "Waiting for pods that are not ready: kvserver-1." tail -n 1 rollout.log
[ "$(uids kvserver-0 kvserver-2)" = "$others" ]
rm down/kvserver-1
wait $rollout
cat rollout.log
for pod in kvserver-0 kvserver-1 kvserver-2; do
  config=$(field pod/$pod '.spec.volumes[?(@.name=="config")].configMap.name')
  field "configmap/$config" '.data.pod\.lua' | cmp - pod.lua
done

# The manifests also apply to a StatefulSet that has the default strategy.
sed -i.whole '/updateStrategy:/d' kvserver.yaml
kubectl apply -k .
expect RollingUpdate field statefulset/kvserver .spec.updateStrategy.type
mv kvserver.yaml.whole kvserver.yaml

run_block "Scaling up"
expect OnDelete field statefulset/kvserver .spec.updateStrategy.type
expect_pods 5
run_block "Scaling down"
expect_pods 3
old_claim=$(field pvc/data-kvserver-1 .metadata.uid)
run_block "Replacing a volume"
expect yes has_new_claim
expect_pods 3

# A restore gives all pods the new configuration, and keeps their volumes. spec/install/kubernetes.lua runs its commands
# in the containers.
kvserver --memory >node.log 2>&1 &
kvctl backup kv.backup --timeout 1m
claims=$(kubectl get pvc -o 'jsonpath={.items[*].metadata.uid}')
(
  kubectl() { [ "$1" = exec ] || command kubectl "$@"; }
  export -f kubectl
  run_block Restoring
)
expect_pods 3
expect "$claims" kubectl get pvc -o 'jsonpath={.items[*].metadata.uid}'
grep -q '^local DATA <const> = "kvdata-' pod.lua
for pod in kvserver-0 kvserver-1 kvserver-2; do
  config=$(field pod/$pod '.spec.volumes[?(@.name=="config")].configMap.name')
  field "configmap/$config" '.data.pod\.lua' | cmp - pod.lua
done

limits() { kubectl get pods -o 'jsonpath={.items[*].spec.containers[0].resources.limits.memory}'; }
[ -z "$(limits)" ]
run_block "Limiting the memory"
expect "512Mi 512Mi 512Mi" limits
echo "$(kube-apiserver --version) accepts the manifests."
