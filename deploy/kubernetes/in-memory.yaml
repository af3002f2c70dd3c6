# An alternative to rgroups.yaml without volumes: three voters of the cluster `shop`, which keep the
# store in memory. Further pods are standbys.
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
kind: Deployment
metadata:
  name: rgroups
  labels:
    app.kubernetes.io/name: rgroups
spec:
  replicas: 3
  # A voter hands its seat to the new pod before it exits.
  strategy:
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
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
      # If two of three voters fail together, the store needs `rgroups store recover`.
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
          # Raise the memory limit with the quota.
          args: [node, shop, --name=$(POD_NAME), --voters=3, --quota=100000000, --json]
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
      volumes:
        - name: key
          secret:
            secretName: rgroups-key
            defaultMode: 288 # 0440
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
