# Alerts for a Longspan backbone. `runbook` is relative to the repository. Tests: longspan.test.yml.

groups:
  - name: longspan
    rules:
      # A stopped process drops out of service discovery and its series goes stale. For a node that was removed
      # permanently, the alert resolves after an hour.
      - alert: LongspanNodeDown
        expr: last_over_time(up{job="longspan"}[1h]) unless up{job="longspan"} == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.role }} {{ or $labels.node $labels.instance }} is down"
          description: Check the process, its log and the host. Traffic has failed over to other nodes.
          runbook: docs/operator/troubleshooting.md#a-node-does-not-respond

      - alert: LongspanLinkDown
        expr: longspan_link_up == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: Link from {{ $labels.from }} to {{ $labels.to }} over {{ $labels.net }} is down
          description: Streams are rerouted. Check UDP connectivity between the two hosts, and contact the network provider.
          runbook: docs/operator/troubleshooting.md#a-link-is-down-or-degraded

      - alert: LongspanLinkLossy
        expr: longspan_link_state{state="lossy"} == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Link from {{ $labels.from }} to {{ $labels.to }} over {{ $labels.net }} has packet loss
          description: FEC repairs it, and streams use a better path where one exists. Contact the network provider if it persists.
          runbook: docs/operator/troubleshooting.md#a-link-is-down-or-degraded

      # These two states depend on the load and come and go with it, so their share of the time counts.
      - alert: LongspanLinkCongested
        expr: avg_over_time(longspan_link_state{state="congested"}[5m]) > 0.25
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Link from {{ $labels.from }} to {{ $labels.to }} over {{ $labels.net }} is congested
          description: Its load exceeds its capacity, which `longspan link ls` shows. Add capacity or another path.
          runbook: docs/operator/troubleshooting.md#a-link-is-down-or-degraded

      - alert: LongspanLinkPoliced
        expr: avg_over_time(longspan_link_state{state="policed"}[5m]) > 0.25
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Link from {{ $labels.from }} to {{ $labels.to }} over {{ $labels.net }} is policed
          description: A rate limiter drops packets. Ask the network provider to raise the limit, or cordon the link.
          runbook: docs/operator/troubleshooting.md#a-link-is-down-or-degraded

      - alert: LongspanLinkUsesTcp
        expr: longspan_link_tcp == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Link from {{ $labels.from }} to {{ $labels.to }} over {{ $labels.net }} uses TCP
          description: UDP is blocked or performs worse, so packet loss causes more delay. Run `longspan netcheck` on both hosts.
          runbook: docs/operator/troubleshooting.md#a-link-is-down-or-degraded

      - alert: LongspanNoLeader
        expr: absent(longspan_leader == 1)
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: No controller is the leader
          description: Classes continue, and new ones start until the nodes' snapshots expire. Check `/readyz` on each controller.
          runbook: docs/operator/troubleshooting.md#no-controller-responds

      - alert: LongspanStoreLostChanges
        expr: longspan_store_loss_unaccepted == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: The store is empty or older than what the nodes know
          description: Nodes keep their restrictions until the store is restored or accepted. Run `longspan store show`.
          runbook: docs/operator/troubleshooting.md#the-store-has-lost-changes

      - alert: LongspanStoreDown
        expr: longspan_leader == 1 and longspan_store_up == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: The leader cannot write to its store
          description: Classes continue, and new ones start until the nodes' snapshots expire. Check `/readyz` on {{ $labels.instance }}.
          runbook: docs/operator/troubleshooting.md#no-controller-responds

      - alert: LongspanRoutesStale
        expr: longspan_config_age_seconds > 60
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: Node {{ or $labels.node $labels.instance }} has had no controller updates for {{ $value | humanizeDuration }}
          description: The node keeps using its last route table. Check that it can reach the controllers on TCP port 7440.
          runbook: docs/operator/troubleshooting.md#no-controller-responds

      # The two gauges add up to `controller.snapshot_max_age`. A node with a controller has an age of at most a minute.
      - alert: LongspanSnapshotExpiring
        expr: longspan_snapshot_remaining_seconds < longspan_snapshot_age_seconds and longspan_snapshot_age_seconds > 120 and max_over_time(longspan_snapshot_remaining_seconds[1d]) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Node {{ or $labels.node $labels.instance }} can start classes without a controller for only {{ $value | humanizeDuration }} more
          description: Over half of `controller.snapshot_max_age` has passed. Run `longspan node status` there, and reconnect it to a controller.
          runbook: docs/operator/troubleshooting.md#no-controller-responds

      - alert: LongspanActionsUnrecorded
        expr: longspan_unrecorded_actions > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: Node {{ or $labels.node $labels.instance }} holds {{ $value }} room actions that no controller has recorded
          description: Teachers' removals and recordings are known only in its country. Keep its data directory, and reconnect it to a controller.
          runbook: docs/operator/troubleshooting.md#no-controller-responds

      # Automatically renewed certificates have at least six days left, with the default `tls.lifetime_hours`.
      - alert: LongspanCertificateExpiresSoon
        expr: longspan_cert_expiry_seconds < 5 * 86400
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: The certificate of {{ or $labels.node $labels.instance }} expires in {{ $value | humanizeDuration }}
          description: Replace it, or check the node's log for renewal errors. Other nodes reject an expired certificate.
          runbook: docs/operator/troubleshooting.md#a-certificate-expires

      # ACME renews when a third of the lifetime is left. An edge that has no certificate yet reports 0.
      - alert: LongspanPublicCertificateExpiresSoon
        expr: longspan_public_cert_expiry_seconds < 10 * 86400
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: The public certificate of {{ or $labels.node $labels.instance }} expires in {{ $value | humanizeDuration }}
          description: Replace it. For an automatic one, `/readyz` on the edge says why it is not renewed.
          runbook: docs/operator/troubleshooting.md#a-public-certificate-expires

      - alert: LongspanPublicCertificateExpired
        expr: longspan_public_cert_expiry_seconds <= 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: Edge {{ or $labels.node $labels.instance }} has no valid public certificate
          description: Browsers and encoders reject its HTTPS and RTMPS. Replace the certificate, or drain the edge.
          runbook: docs/operator/troubleshooting.md#a-public-certificate-expires

      - alert: LongspanClockOffset
        expr: abs(longspan_clock_offset_seconds) > 5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The clock of {{ or $labels.node $labels.instance }} differs from the leader's by {{ $value | humanizeDuration }}
          description: Tokens and certificates fail at the wrong time. If all nodes report it, the leader's clock is wrong.
          runbook: docs/operator/troubleshooting.md#a-clock-is-wrong

      # Only if there were enough relays for three replicas.
      - alert: LongspanRoomLogReduced
        expr: >-
          longspan_placement_groups_reduced > longspan_placement_groups_stopped and longspan_leader == 1
          and ignoring(role) max_over_time(longspan_nodes{role="relay"}[1d]) >= 3
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Some room message logs have fewer than three replicas
          description: Restore the missing relay or add one. `longspan room groups` shows the under-replicated placement groups.
          runbook: docs/operator/troubleshooting.md#messages-cannot-be-published

      - alert: LongspanRoomLogStopped
        expr: longspan_placement_groups_stopped > 0 and longspan_leader == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Some rooms cannot accept messages
          description: Their placement group lost quorum. Restore one of the missing relays, which `longspan room groups` lists.
          runbook: docs/operator/troubleshooting.md#messages-cannot-be-published

      - alert: LongspanDiskFailing
        expr: longspan_log_disk_up == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: Relay {{ or $labels.node $labels.instance }} cannot write to its disk
          description: Free at least 1 MB of disk space. `/readyz` on the relay shows the file and the error.
          runbook: docs/operator/troubleshooting.md#a-relays-disk-is-full

      - alert: LongspanEdgeRejecting
        expr: sum by (instance, node, reason) (increase(longspan_rejected_total{reason=~"too_many_.*|unavailable"}[5m])) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: Edge {{ or $labels.node $labels.instance }} is rejecting connections ({{ $labels.reason }})
          description: Add an edge or direct users to other edges. For `unavailable`, check that a controller is the leader.
          runbook: docs/operator/troubleshooting.md#an-encoder-cannot-publish

      - alert: LongspanOverloaded
        expr: avg_over_time(longspan_overloaded[5m]) > 0.2
        labels: { severity: warning }
        annotations:
          summary: Node {{ or $labels.node $labels.instance }} is short of CPU and limits new work
          description: Add a node in its region, or give it more CPU.
          runbook: docs/operator/troubleshooting.md#a-node-is-overloaded

      - alert: LongspanTracksShed
        expr: increase(longspan_tracks_shed_total[10m]) > 0
        labels: { severity: warning }
        annotations:
          summary: A link to {{ or $labels.node $labels.instance }} is at capacity
          description: Tracks are rerouted. Add capacity, or set the link's actual capacity in `links.capacities`.
          runbook: docs/operator/troubleshooting.md#a-link-is-down-or-degraded

      - alert: LongspanDeliveryLate
        expr: >-
          sum without (result) (rate(longspan_delivery_seconds_total{kind="audio",result="on_time"}[5m]))
          / sum without (result) (rate(longspan_delivery_seconds_total{kind="audio"}[5m])) < 0.99
          or sum without (result) (rate(longspan_delivery_seconds_total{kind="video",result="on_time"}[5m]))
          / sum without (result) (rate(longspan_delivery_seconds_total{kind="video"}[5m])) < 0.95
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: Only {{ $value | humanizePercentage }} of the {{ $labels.kind }} reaches {{ or $labels.node $labels.instance }} on time
          description: Run `longspan status` for degraded links and overloaded nodes, and `longspan room why` for one class.
          runbook: docs/operator/troubleshooting.md#streams-arrive-late

      - alert: LongspanFramesDropped
        expr: sum by (instance, node, reason) (rate(longspan_frames_dropped_total{reason!="duplicate"}[5m])) > 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Node {{ or $labels.node $labels.instance }} is dropping frames ({{ $labels.reason }})
          description: For `cache_full`, raise the node's `cache.size_mb`. `viewer_lag` means that viewers' own connections are slow.
          runbook: docs/operator/troubleshooting.md#a-viewer-sees-nothing

      - alert: LongspanLimitNear
        expr: longspan_limit_usage_ratio >= 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The limit of {{ $labels.limit }} is {{ $value | humanizePercentage }} used
          description: Run `longspan status`, which names the tenant. At the limit, new ones are refused.
          runbook: docs/operator/troubleshooting.md#a-limit-is-nearly-reached

      - alert: LongspanDatabaseDown
        expr: longspan_database_failing == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The leader cannot use the database for history
          description: Run `longspan database show`. Classes continue, but history cannot be listed and earlier recordings do not play.
          runbook: docs/operator/troubleshooting.md#the-database-is-down

      - alert: LongspanBudgetAtRisk
        expr: longspan_net_budget_state == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The budget of the net {{ $labels.net }} may not last the month
          description: Run `longspan tariff ls`. Routing is not affected yet.
          runbook: docs/operator/troubleshooting.md#a-budget-runs-low

      - alert: LongspanBudgetLow
        expr: longspan_net_budget_state >= 2
        labels: { severity: warning }
        annotations:
          summary: Tracks avoid the net {{ $labels.net }}, as its budget is low
          description: Classes continue on the next best path, which may be worse or more expensive. Run `longspan tariff ls`.
          runbook: docs/operator/troubleshooting.md#a-budget-runs-low

      - alert: LongspanRecordingImpaired
        expr: longspan_recordings{state="impaired"} > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: Recordings have a problem ({{ $value }})
          description: Run `longspan recording ls`, then `longspan recording show`. Uploads wait in the spool meanwhile.
          runbook: docs/operator/troubleshooting.md#a-recording-has-a-problem

      - alert: LongspanSpoolFillingUp
        expr: longspan_recording_spool_bytes > 0 and predict_linear(longspan_recording_spool_free_bytes[5m], 3600) < 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: The spool of edge {{ or $labels.node $labels.instance }} is full within an hour
          description: Then its recordings get gaps. Repair the store, or free disk space and raise `recording.spool_mb`.
          runbook: docs/operator/troubleshooting.md#a-recording-has-a-problem

      - alert: LongspanRecordingFailed
        expr: increase(longspan_recordings_failed_total[15m]) > 0
        labels: { severity: warning }
        annotations:
          summary: A recording has failed
          description: Run `longspan recording ls`, then `longspan recording show` for the reason.
          runbook: docs/operator/troubleshooting.md#a-recording-has-a-problem

      - alert: LongspanRecordingIncomplete
        expr: increase(longspan_recordings_incomplete_total[15m]) > 0
        labels: { severity: warning }
        annotations:
          summary: A recording has gaps
          description: Run `longspan recording ls`, then `longspan recording show` for what is missing.
          runbook: docs/operator/troubleshooting.md#a-recording-has-a-problem

      # Attempts are at most 5 minutes apart, so one receiver that stays down is enough.
      - alert: LongspanWebhookFailing
        expr: increase(longspan_webhook_events_total{result="retried"}[6m]) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: Requests to a webhook keep failing
          description: Run `longspan webhook ls` for the tenant and the cause. Events are retried for a day.
          runbook: docs/operator/troubleshooting.md#a-webhook-fails

      # This series and that of OTLP begin with the first loss, which `increase` does not see.
      - alert: LongspanWebhookEventsDropped
        expr: >-
          increase(longspan_webhook_events_total{result=~"kept|dropped"}[15m]) > 0
          or longspan_webhook_events_total{result=~"kept|dropped"} > 0 unless last_over_time(longspan_webhook_events_total[1h] offset 15m)
        labels: { severity: warning }
        annotations:
          summary: A webhook has missed events
          description: Run `longspan webhook ls`. Events that have failed for a day can be redelivered. Those after a 410 Gone or an overflow are dropped.
          runbook: docs/operator/troubleshooting.md#a-webhook-fails

      - alert: LongspanRecordsLost
        expr: >-
          increase(longspan_records_lost_total[15m]) > 0
          or longspan_records_lost_total > 0 unless last_over_time(longspan_records_lost_total[1h] offset 15m)
        labels: { severity: warning }
        annotations:
          summary: Node {{ or $labels.node $labels.instance }} has lost telemetry records ({{ $labels.to }})
          description: For `disk`, free disk space. For `otlp`, check the collector; the records are still in the node's files.
          runbook: docs/operator/troubleshooting.md#telemetry-or-usage-is-lost

      - alert: LongspanUsageLost
        expr: increase(longspan_usage_lost_total[15m]) > 0
        labels: { severity: critical }
        annotations:
          summary: Node {{ or $labels.node $labels.instance }} has dropped usage that no controller has counted
          description: Tenants' totals are too low. Check that the node reaches the leader, and that the leader's store is writable.
          runbook: docs/operator/troubleshooting.md#telemetry-or-usage-is-lost
