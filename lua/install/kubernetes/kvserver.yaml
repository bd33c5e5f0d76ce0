# The Service for clients. It sends requests only to pods that are ready.
apiVersion: v1
kind: Service
metadata:
  name: kvserver
  labels: {app.kubernetes.io/name: kvserver}
spec:
  selector: {app.kubernetes.io/name: kvserver}
  ports:
    - {name: https, port: 7000, targetPort: https}
---
# The Service that gives each pod a host name. Members must reach each other before they can become ready.
apiVersion: v1
kind: Service
metadata:
  name: kvserver-members
  labels: {app.kubernetes.io/name: kvserver}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: kvserver}
  ports:
    - {name: https, port: 7000, targetPort: https}
---
# When machines are drained or rollout.sh runs, only one pod is down at a time, so the others keep the majority.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: kvserver
  labels: {app.kubernetes.io/name: kvserver}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: kvserver}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: kvserver
  labels: {app.kubernetes.io/name: kvserver}
spec:
  # At least 3. Before you lower this number, remove the members: see kubernetes.md in the manual.
  replicas: 3
  serviceName: kvserver-members
  # The first start needs all founders before any of them is ready.
  podManagementPolicy: Parallel
  # rollout.sh restarts the pods. A RollingUpdate ignores the disruption budget. With Parallel, it can stop a pod while
  # another is down, and so take the majority. The null removes the default value from an existing StatefulSet.
  updateStrategy: {type: OnDelete, rollingUpdate: null}
  minReadySeconds: 5
  selector:
    matchLabels: {app.kubernetes.io/name: kvserver}
  template:
    metadata:
      labels: {app.kubernetes.io/name: kvserver}
    spec:
      automountServiceAccountToken: false
      # Otherwise, Kubernetes sets variables whose names begin with KVSERVER_, like those that the program reads.
      enableServiceLinks: false
      # Each pod runs on a different machine, so that a machine that fails takes only one member with it.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: kvserver}
      securityContext:
        runAsNonRoot: true
        runAsUser: 7000
        runAsGroup: 7000
        fsGroup: 7000
        # Otherwise, the kubelet makes the data directory writable for the group at each start.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: kvserver
          image: kvserver
          args: [--config, /etc/kvserver/config/pod.lua]
          workingDir: /data
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: TLS_DIR
              value: /etc/kvserver/tls
          ports:
            - {name: https, containerPort: 7000}
          # A node can take long to read a large log from a slow disk, so it has an hour for its start.
          startupProbe:
            httpGet: {path: /livez, port: https, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 1800
          livenessProbe:
            httpGet: {path: /livez, port: https, scheme: HTTPS}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: https, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 3
          # The Service learns of a stopping pod with a delay. The node serves the requests that still arrive.
          lifecycle:
            preStop: {exec: {command: [sleep, "5"]}}
          # All data is in memory, so only you can choose a memory limit: see kubernetes.md in the manual. A CPU limit
          # would delay heartbeats.
          resources: {requests: {cpu: 250m, memory: 512Mi}}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tmp, mountPath: /tmp}
            - {name: config, mountPath: /etc/kvserver/config, readOnly: true}
            - {name: tls, mountPath: /etc/kvserver/tls, readOnly: true}
      volumes:
        # For the temporary files of export and import. It has no sizeLimit, because the kubelet enforces this limit by
        # evicting the pod.
        - name: tmp
          emptyDir: {}
        - name: config
          configMap: {name: kvserver}
        - name: tls
          secret: {secretName: kvserver-tls, defaultMode: 288} # 0440
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
