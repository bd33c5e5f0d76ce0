# A cluster in Kubernetes: `kubectl apply -k` with this folder. kubernetes.md in the manual has all steps.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - kvserver.yaml
# The name of the ConfigMap ends with a hash of pod.lua. So a change of this file makes rollout.sh restart the pods.
configMapGenerator:
  - name: kvserver
    files:
      - pod.lua
# Replace newName with the name of the image in your registry.
images:
  - name: kvserver
    newName: registry.example.com/kvserver
    newTag: 0.12.0
