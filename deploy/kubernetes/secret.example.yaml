# The shape of the key Secret, for tools that generate manifests. Replace the value with the content
# of a file from `rgroups keygen`; nodes refuse to start with this placeholder.
apiVersion: v1
kind: Secret
metadata:
  name: rgroups-key
stringData:
  cluster.key: replace-me
