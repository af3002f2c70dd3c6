# Restricts incoming connections to the pods of rgroups.yaml or in-memory.yaml. It needs a network
# plugin that enforces policies. The probes of the kubelet are always allowed.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: rgroups
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: rgroups
  policyTypes: [Ingress]
  ingress:
    # The transport and failure detection: the nodes, and labelled applications in this namespace.
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: rgroups
        - podSelector:
            matchLabels:
              rgroups-member: "true"
      # A command that runs in the pod of a node takes the next free ports.
      ports:
        - {protocol: TCP, port: 7800, endPort: 7850}
        - {protocol: TCP, port: 7900, endPort: 7950}
    # Metrics and health. Replace `monitoring` by the namespace of your Prometheus.
    - from:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: monitoring
      ports:
        - {protocol: TCP, port: 7880}
