#!/bin/bash
# Run this script after `kubectl apply -k .`. It restarts the pods that have an older image or configuration, one at a
# time, and ends when all pods are up to date and ready. You can interrupt it, and run it again.
#
# The script evicts a pod instead of deleting it, so that the disruption budget decides. The API server then refuses to
# stop a ready pod while another pod is down, even if a machine is drained at the same moment.
set -euo pipefail

# Prints these fields of the StatefulSet, separated by commas.
fields() { kubectl get statefulset kvserver -o "jsonpath=$(printf '{%s},' "$@")"; }

# Prints a line for each pod: NAME,UID,REVISION,READY,TIME_OF_DELETION.
list_pods() {
  local line='{.metadata.name},{.metadata.uid},{.metadata.labels.controller-revision-hash}'
  line+=',{.status.conditions[?(@.type=="Ready")].status},{.metadata.deletionTimestamp}'
  kubectl get pods -l app.kubernetes.io/name=kvserver -o "jsonpath={range .items[*]}$line{\"\\n\"}{end}"
}

said=
say() {
  [ "$1" = "$said" ] || echo "$1"
  said=$1
}

# evict NAME UID: the UID keeps the request from hitting a newer pod with the same name.
evict() {
  local answer body='{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "'$1'"},
    "deleteOptions": {"preconditions": {"uid": "'$2'"}}}'
  if answer=$(kubectl create --raw "/api/v1/namespaces/$namespace/pods/$1/eviction" -f - <<<"$body" 2>&1); then
    say "Restarting $1."
  else
    case $answer in
      *"(TooManyRequests)"*) say "Waiting: the disruption budget does not allow a restart of $1." ;;
      *"(NotFound)"* | *"(Conflict)"*) ;; # the pod has been deleted meanwhile
      *) echo "$answer" >&2; exit 1 ;;
    esac
  fi
}

kubectl get poddisruptionbudget kvserver >/dev/null # without the budget, every eviction would succeed

while true; do
  state=$(fields .metadata.{namespace,generation} .spec.replicas \
    .status.{observedGeneration,availableReplicas,updateRevision})
  IFS=, read -r namespace generation replicas observed available wanted _ <<<"$state"
  pods=$(list_pods)
  count=0 unready='' old_ready=() old_unready=()
  while IFS=, read -r name uid revision ready deleted; do
    [ -n "$name" ] || continue
    count=$((count + 1))
    if [ "$ready" != True ] || [ -n "$deleted" ]; then unready+=" $name"; fi
    if [ "$revision" = "$wanted" ] || [ -n "$deleted" ]; then continue; fi
    if [ "$ready" = True ]; then old_ready=("$name" "$uid"); else old_unready=("$name" "$uid"); fi
  done <<<"$pods"

  if [ "$observed" != "$generation" ]; then
    say "Waiting for the controller of the StatefulSet."
  elif [ ${#old_unready[@]} != 0 ]; then # first, because the update may be what repairs this pod
    evict "${old_unready[@]}"
  elif [ -n "$unready" ]; then
    say "Waiting for pods that are not ready:$unready."
  elif [ "$count" != "$replicas" ] || [ "$available" != "$replicas" ]; then
    say "Waiting until $replicas pods have been ready for minReadySeconds."
  elif [ ${#old_ready[@]} != 0 ]; then
    evict "${old_ready[@]}"
  else
    echo "All $replicas pods are up to date and ready."
    exit 0
  fi
  sleep 2
done
