# An encrypted cluster of identical pods. See `zraft help containers`. Before the first start:
#
#   docker build --file config/docker/Dockerfile --tag zraft .    # push it, and set `image` below
#   zraft secret create zraft.secret
#   kubectl create secret generic zraft --from-file=secret=zraft.secret
#   kubectl apply --filename config/kubernetes.yaml
#
# A change of the StatefulSet restarts no pod. For that, run scripts/kubernetes-restart.

# The name by which nodes and clients find the pods.
apiVersion: v1
kind: Service
metadata:
  name: zraft
spec:
  clusterIP: None
  # No pod is ready before the cluster is bootstrapped, and that needs their addresses.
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
  # A pod that never gets ready must not block an update or a drain.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {app.kubernetes.io/name: zraft}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: zraft
spec:
  serviceName: zraft
  # Keep this at the number to which you scale: each apply sets it.
  replicas: 3
  # The first pod cannot become ready without the others.
  podManagementPolicy: Parallel
  # With Parallel, a rolling update deletes a pod while another one is broken, or goes for a scale-down. Evictions obey the budget.
  updateStrategy: {type: OnDelete}
  # Otherwise a scale-down to 0 would delete all data.
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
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
      # The job gets 30 s to stop, and the follower hook 60 s. Without hooks a node stops at once.
      # If you raise hooks.stop_grace_ms, raise this too, or the container is killed while the job is finishing.
      terminationGracePeriodSeconds: 120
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
          command: [zraft, node, run, --log-file, "-"]
          env:
            - name: NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            - {name: ZRAFT_DISCOVERY_DNS, value: "zraft.$(NAMESPACE).svc"}
            - {name: ZRAFT_DISCOVERY_EXPECT, value: "3"}
            - {name: ZRAFT_SECURITY_SECRET_FILE, value: /etc/zraft/secret/secret}
            - {name: ZRAFT_STORAGE_DIRECTORY, value: /var/lib/zraft}
            # For hooks: kubectl create configmap zraft-hooks --from-file=config/docker/hooks
            # and take in the lines that are marked "script". All users can write the directory of a ConfigMap, by its mode.
            # - {name: ZRAFT_HOOKS_LEADER, value: /hooks/leader}  # script
            # - {name: ZRAFT_HOOKS_FOLLOWER, value: /hooks/follower}  # script
            # - {name: ZRAFT_HOOKS_CHECK_PERMISSIONS, value: "false"}  # script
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
            # - {name: hooks, mountPath: /hooks, readOnly: true}  # script
      volumes:
        - name: secret
          secret: {secretName: zraft, defaultMode: 0440}
        # - {name: hooks, configMap: {name: zraft-hooks, defaultMode: 0555}}  # script
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 8Gi}
---
# The page, the metrics and etcd's API. Other pods get only the probes, /version and /metrics.
# kubectl port-forward reaches all of it, since that connects as root from within the pod.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: zraft-gateway
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: zraft-gateway}
  template:
    metadata:
      labels: {app.kubernetes.io/name: zraft-gateway}
    spec:
      # It answers only requests for its own names: this one, and that of --advertise.
      hostname: zraft-gateway
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: gateway
          image: zraft
          imagePullPolicy: IfNotPresent
          # All accounts of a host that runs kubectl port-forward can open the page, so it hides the job's output.
          command: [zraft, gateway, --config, /etc/zraft/gateway/key.yaml, --wait, --listen, "0.0.0.0:2379", --hide-output]
          args: [--advertise, "http://zraft-gateway.$(NAMESPACE).svc:2379"]
          env:
            - name: NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
          ports:
            - {name: http, containerPort: 2379}
          # Neither depends on the nodes: the page is needed most when they do not work.
          livenessProbe:
            tcpSocket: {port: http}
            periodSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            requests: {cpu: 100m, memory: 128Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: key, mountPath: /etc/zraft/gateway, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        # It is made once the cluster runs. Until then the gateway waits, and says so.
        - name: key
          secret: {secretName: zraft-gateway, defaultMode: 0440, optional: true}
        - name: tmp
          emptyDir: {}
---
apiVersion: v1
kind: Service
metadata:
  name: zraft-gateway
spec:
  selector: {app.kubernetes.io/name: zraft-gateway}
  ports:
    - {name: http, port: 2379}
---
# Refuses a scale-down that would delete a majority. These two need the rights of an administrator; the rest works without them.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: zraft-keeps-a-majority
spec:
  matchConstraints:
    resourceRules:
      - apiGroups: [apps]
        apiVersions: [v1]
        operations: [UPDATE]
        resources: [statefulsets, statefulsets/scale]
        resourceNames: [zraft]
  variables:
    - {name: before, expression: "has(oldObject.spec.replicas) ? oldObject.spec.replicas : 0"}
    - {name: after, expression: "has(object.spec.replicas) ? object.spec.replicas : 0"}
  validations:
    - expression: variables.after == 0 || variables.after >= variables.before || (variables.after >= 3 && 2 * variables.after > variables.before)
      message: zraft needs three replicas, and a majority of those that it has; remove fewer than half at a time, or scale to 0 to stop it
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: zraft-keeps-a-majority
spec:
  policyName: zraft-keeps-a-majority
  validationActions: [Deny]
