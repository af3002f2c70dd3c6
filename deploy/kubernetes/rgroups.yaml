# Three voters of the cluster `shop`, each with a volume. Further pods are standbys.
# Create the Secret first (docs/guide/operations.md#kubernetes).
apiVersion: v1
kind: Service
metadata:
  name: rgroups
  labels:
    app.kubernetes.io/name: rgroups
spec:
  clusterIP: None
  # A node becomes ready only after it has found the others.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: rgroups
  ports:
    - {name: transport, port: 7800}
    - {name: http, port: 7880}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: rgroups
  labels:
    app.kubernetes.io/name: rgroups
spec:
  serviceName: rgroups
  replicas: 3
  # The first pod cannot become ready alone. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels:
      app.kubernetes.io/name: rgroups
  template:
    metadata:
      labels:
        app.kubernetes.io/name: rgroups
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "7880"
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 40
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      # The store is unavailable while two of three voters are down.
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: rgroups
      containers:
        - name: node
          image: rgroups:0.1.0
          args:
            - node
            - shop
            - --name=$(POD_NAME)
            - --voters=3
            - --data-dir=/var/lib/rgroups/store
            # Other pods cannot found a second store.
            - --founder=rgroups-0,rgroups-1,rgroups-2
            # Raise the memory limit and the size of the volume with the quota.
            - --quota=100000000
            - --json
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: RGROUPS_BIND_ADDR
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            # The voters are spread over the Kubernetes nodes, because the pods of one fail together.
            - name: RGROUPS_HOST_ID
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            - {name: RGROUPS_DISCOVERY, value: "dns://rgroups.$(POD_NAMESPACE).svc.cluster.local"}
            # After the first start, pin the id that `rgroups store status` shows. Pods that start
            # without their volumes then cannot found an empty store.
            # - {name: RGROUPS_STORE_ID, value: 6640f1c2a9b3e-5f0c21d7}
            - {name: RGROUPS_KEY_FILE, value: /run/secrets/rgroups/cluster.key}
            - {name: RGROUPS_HTTP_MONITOR, value: "0.0.0.0:7880"}
            # The cluster page is on loopback, for `kubectl port-forward`.
            - {name: RGROUPS_HTTP, value: "7881"}
            - {name: RGROUPS_LOG_FORMAT, value: json}
          ports:
            - {name: transport, containerPort: 7800}
            - {name: fd-sock, containerPort: 7900}
            - {name: http, containerPort: 7880}
          livenessProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 10
            timeoutSeconds: 3
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
            timeoutSeconds: 3
            failureThreshold: 2
          # There is no CPU limit, because throttling delays heartbeats.
          resources:
            requests: {cpu: 100m, memory: 128Mi}
            limits: {memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            # Without subPath, so that a rotated key reaches the running pod.
            - {name: key, mountPath: /run/secrets/rgroups, readOnly: true}
            - {name: data, mountPath: /var/lib/rgroups}
      volumes:
        - name: key
          secret:
            secretName: rgroups-key
            defaultMode: 288 # 0440
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 2Gi}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: rgroups
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: rgroups
