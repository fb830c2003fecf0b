# An encrypted cluster of identical pods. See `zraft help containers`. Before the first start:
#
#   docker build --file config/docker/Dockerfile --tag zraft .    # push it, and set `image` below
#   zraft secret create zraft.secret
#   kubectl create secret generic zraft --from-file=secret=zraft.secret
#   kubectl apply --filename config/kubernetes.yaml

# The name by which nodes and clients find the pods.
apiVersion: v1
kind: Service
metadata:
  name: zraft
spec:
  clusterIP: None
  # No pod is ready before the cluster is founded, and that needs their addresses.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: zraft}
  ports:
    - {name: peer, port: 7100}
    - {name: client, port: 7101}
    - {name: events, port: 7102}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: zraft
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: zraft}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: zraft
spec:
  serviceName: zraft
  replicas: 3
  # The first pod cannot become ready without the others.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: zraft}
  template:
    metadata:
      labels: {app.kubernetes.io/name: zraft}
    spec:
      automountServiceAccountToken: false
      # Otherwise each service named zraft-... would set variables that look like options of zraft.
      enableServiceLinks: false
      # The pod's first process then reaps what scripts leave behind.
      shareProcessNamespace: true
      # The leader script gets 5 s to end, and the follower script 60 s. Without scripts a node stops at once.
      terminationGracePeriodSeconds: 90
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: zraft}
      containers:
        - name: node
          image: zraft
          imagePullPolicy: IfNotPresent
          command: [zraft, node, run]
          env:
            - name: NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            - {name: ZRAFT_DISCOVERY_DNS, value: "zraft.$(NAMESPACE).svc"}
            - {name: ZRAFT_DISCOVERY_EXPECT, value: "3"}
            - {name: ZRAFT_SECURITY_SECRET_FILE, value: /etc/zraft/secret/secret}
            - {name: ZRAFT_STORAGE_DIRECTORY, value: /var/lib/zraft}
          ports:
            - {name: peer, containerPort: 7100}
            - {name: client, containerPort: 7101}
            - {name: events, containerPort: 7102}
          # A node answers nothing while it reads its data: ten minutes for that.
          startupProbe:
            exec: {command: [zraft, health]}
            periodSeconds: 5
            timeoutSeconds: 10
            failureThreshold: 120
          # This does not depend on other pods, so none is restarted because a majority is missing.
          livenessProbe:
            exec: {command: [zraft, health]}
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 6
          readinessProbe:
            exec: {command: [zraft, health, --ready]}
            periodSeconds: 10
            timeoutSeconds: 10
          resources:
            # All data is in memory: see `zraft help limits` before you set a limit.
            requests: {cpu: 250m, memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/zraft}
            - {name: secret, mountPath: /etc/zraft/secret, readOnly: true}
      volumes:
        - name: secret
          secret: {secretName: zraft, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 8Gi}
