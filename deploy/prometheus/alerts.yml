# Alert rules for the metrics of rgroups members. If one Prometheus scrapes several clusters with the
# same name, add the label that separates them, such as `namespace`, to all `by` clauses.
groups:
  - name: rgroups
    rules:
      # Members are scraped at different times, so their latest samples differ whenever the view changes
      # often. This compares only values that have lasted for a minute: either two members have kept
      # different coordinators, or one has kept a view that another had already replaced. The scrape
      # interval must not exceed the offset.
      - alert: RgroupsSplitView
        expr: |
          max by (group) (rgroups_coordinator_fingerprint == rgroups_coordinator_fingerprint offset 1m)
            != min by (group) (rgroups_coordinator_fingerprint == rgroups_coordinator_fingerprint offset 1m)
          or
          min by (group) (rgroups_view_id == rgroups_view_id offset 1m)
            < max by (group) (rgroups_view_id offset 1m <= rgroups_view_id)
        labels:
          severity: critical
        annotations:
          summary: The members of cluster {{ $labels.group }} have different views
          description: Run `rgroups status {{ $labels.group }}` on each side, and check the network between them.

      # A node exits when its join times out, so the rule bridges the pauses between its restarts.
      - alert: RgroupsNodeNotJoined
        expr: last_over_time(rgroups_joined[10m]) == 0 and on (job, instance) up
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: The node {{ $labels.instance }} does not complete its join of cluster {{ $labels.group }}
          description: Its log gives the reason. Run `rgroups doctor --cluster {{ $labels.group }}` on its host, with its options.

      - alert: RgroupsSenderBlocked
        expr: rgroups_blocked_by == 1
        for: 30s
        labels:
          severity: warning
        annotations:
          summary: Member {{ $labels.peer }} blocks the sends of {{ $labels.instance }} in cluster {{ $labels.group }}
          description: That member reads too slowly or not at all. Fix it, or remove it with `rgroups evict`.

      - alert: RgroupsQuorumLost
        expr: rgroups_store_available == 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: Locks, counters, elections and maps of cluster {{ $labels.group }} are unavailable at {{ $labels.instance }}
          description: Reconnect or start the voters that `rgroups store status` reports as missing. Do not restart running voters that have no data directory.

      - alert: RgroupsStoreConflict
        expr: rgroups_store_conflict == 1
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} knows of several stores in cluster {{ $labels.group }}"
          description: Each store has its own data and lock holders. Compare them with `rgroups store status`, and choose one with `rgroups store resolve`.

      # Unlike `increase`, this also covers a loss before the first scrape of a member.
      - alert: RgroupsStateLost
        expr: rgroups_state_losses_total > 0 unless rgroups_state_losses_total == rgroups_state_losses_total offset 1h
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has moved to another store of cluster {{ $labels.group }} within the last hour"
          description: Acknowledged updates may be missing. RG0928 in the replicas' logs gives the reason. Check the maps, and set the counters.

      # If all members restart without their data, none of them counts a state loss.
      - alert: RgroupsStoreReplaced
        expr: |
          count by (group, id) (max_over_time((rgroups_store_info and ignoring (id) rgroups_store_bytes > 0)[1h:1m]))
          unless on (group, id) rgroups_store_info
          and on (group) rgroups_store_info
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: The store {{ $labels.id }} of cluster {{ $labels.group }} had data, and a new one has replaced it within the last hour
          description: Unless the store was restored or recovered on purpose, its replicas have restarted without their data. Restore a backup.

      - alert: RgroupsVotersMissing
        expr: rgroups_store_reachable_voters < rgroups_store_target_voters and rgroups_store_is_leader == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The store of cluster {{ $labels.group }} has fewer reachable voters than configured
          description: It tolerates fewer failures. Restart the missing voters, or start another replica.

      - alert: RgroupsStoreCorrupt
        expr: max by (group) (rgroups_store_corrupt_replicas + rgroups_store_disputed_replicas) > 0
        labels:
          severity: critical
        annotations:
          summary: A copy of the store of cluster {{ $labels.group }} is damaged
          description: Run `rgroups store status`, which names the replica, and follow the remedy for RG0960 or RG0961.

      - alert: RgroupsStorageFailed
        expr: max_over_time(rgroups_store_storage_failed[30s]) == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The storage of the replica {{ $labels.instance }} in cluster {{ $labels.group }} has failed
          description: Its log gives the cause as RG0929. Free or repair the disk; the replica then reopens its data directory.

      - alert: RgroupsDiskStalled
        expr: rgroups_store_storage_stalled == 1
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: The replica {{ $labels.instance }} in cluster {{ $labels.group }} cannot sync its disk
          description: A standby takes its seat, if there is one. Check the volume, or move the replica to another host.

      - alert: RgroupsSlowSyncs
        expr: avg_over_time(rgroups_store_sync_seconds[2m]) > 0.25
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Syncs of the replica {{ $labels.instance }} in cluster {{ $labels.group }} take more than 250 ms
          description: Every write waits for the syncs of a majority. Use a faster volume, or move other load off it.

      - alert: RgroupsVoterLagging
        expr: rgroups_store_voter_lag_entries > 1000 and ignoring (voter) rgroups_store_is_leader == 1
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: The voter {{ $labels.voter }} of cluster {{ $labels.group }} lacks more than 1,000 log entries
          description: If another voter fails, writes may wait until this one has caught up. Check its disk, its link and its CPU.

      - alert: RgroupsVotersNotSpread
        expr: rgroups_store_voters_spread == 0 and rgroups_store_is_leader == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The failure of one host or zone would stop the store of cluster {{ $labels.group }}
          description: Run `rgroups store status` to see which voters share it, and start a replica elsewhere.

      - alert: RgroupsStoreAlmostFull
        expr: rgroups_store_bytes > 0.8 * rgroups_store_quota_bytes and rgroups_store_is_leader == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The store of cluster {{ $labels.group }} uses more than 80 % of its quota
          description: Writes that exceed the quota fail. Remove entries, or raise the quota of every replica.

      - alert: RgroupsMemberStopped
        expr: rgroups_live == 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: The process {{ $labels.instance }} runs, but its member of cluster {{ $labels.group }} has stopped or is stuck
          description: Its log gives the reason, such as an eviction or a stuck reader. Restart the process.

      - alert: RgroupsCertificateExpiring
        expr: rgroups_certificate_renewal_overdue == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: The TLS certificate of {{ $labels.instance }} in cluster {{ $labels.group }} expires soon or has expired
          description: After the expiry, no connection can be reopened. Replace the keystore; the member reads it without a restart.
