# Alert rules for the metrics of rgroups members. If one Prometheus scrapes several clusters with the
# same name, add the label that separates them, such as `namespace`, to both `by` clauses.
groups:
  - name: rgroups
    rules:
      - alert: RgroupsSplitView
        expr: max by (group) (rgroups_view_fingerprint) != min by (group) (rgroups_view_fingerprint)
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The members of cluster {{ $labels.group }} have different views
          description: Run `rgroups status {{ $labels.group }}` on each side, and check the network between them.

      - alert: RgroupsSenderBlocked
        expr: rgroups_blocked_by == 1
        for: 30s
        labels:
          severity: warning
        annotations:
          summary: Member {{ $labels.peer }} blocks the sends of {{ $labels.instance }} in cluster {{ $labels.group }}
          description: That member reads too slowly or not at all. Fix it, or remove it with `rgroups evict`.

      - alert: RgroupsQuorumLost
        expr: rgroups_quorum_available == 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: Locks, counters, elections and maps of cluster {{ $labels.group }} are unavailable at {{ $labels.instance }}
          description: Reconnect or start the missing voters. Do not restart the running ones, which hold the state.

      - alert: RgroupsMemberStopped
        expr: rgroups_live == 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: The process {{ $labels.instance }} runs, but its member of cluster {{ $labels.group }} has stopped
          description: Its log gives the reason, such as an eviction. Restart the process.
