#!/bin/bash
# restore.sh BACKUP: replaces the cluster with a new one that has the data of this backup. Run it in the folder of the
# manifests; it changes pod.lua. You can interrupt it, and run it again.
#
# It deletes no data: the pods get a data directory with a new name, beside their old one. With that name, no pod
# creates a cluster. The empty pods wait until the first one has the backup, and then join it.
set -euo pipefail
backup=${1:?expected the path of a backup} data=kvdata-$(date -u +%Y%m%dT%H%M%S)

kvserver --inspect "$backup"
grep -q '^local DATA <const> = "' pod.lua || { echo "pod.lua: expected the line that sets DATA" >&2; exit 1; }

echo "Stopping all pods, so that no new pod joins the old cluster."
kubectl scale statefulset kvserver --replicas=0
until pods=$(kubectl get pods -l app.kubernetes.io/name=kvserver -o name) && [ -z "$pods" ]; do sleep 2; done

echo "Starting the pods with the empty directory $data."
sed -i "s/^\(local DATA <const> = \)\"[^\"]*\"/\1\"$data\"/" pod.lua
kubectl apply -k .
until kubectl exec kvserver-0 -- test -e "$data/FORMAT" 2>/dev/null; do sleep 2; done

# The console prefers a socket in kvdata, even one that a crash has left.
kubectl exec -i kvserver-0 -- sh -ec "kvserver --restore - --data $data.new --id kvserver-0 >/dev/null
  rm -f kvdata/admin.sock; mv $data $data.empty; mv $data.new $data" <"$backup"
kubectl delete pod kvserver-0
bash rollout.sh
echo "The cluster is restored. Keep the changed pod.lua. Each volume needs only its directory $data."
