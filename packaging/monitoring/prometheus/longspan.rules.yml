# Alerts for a Longspan backbone. `runbook` is relative to the repository. Tests: longspan.test.yml.

groups:
  - name: longspan
    rules:
      # The leader decides what a problem is (docs/operator/problems.md).
      - alert: LongspanProblemCritical
        expr: longspan_problem_classes and longspan_problems{severity="critical"} > 0
        labels: { severity: critical }
        annotations: &problem
          summary: '{{ $labels.cause }}{{ with $labels.object }}{{ if ne . $labels.cause }} at {{ . }}{{ end }}{{ end }}; classes hurt: {{ $value }}'
          description: Run `longspan status` for its classes and the next step.
          runbook: docs/operator/troubleshooting.md#an-alert-names-a-problem

      - alert: LongspanProblem
        expr: longspan_problem_classes and longspan_problems{severity="warning",object!=""} > 0
        for: 1m
        labels: { severity: warning }
        annotations: *problem

      # A webhook's receiver, for example, may be restarting.
      - alert: LongspanProblem
        expr: longspan_problem_classes and longspan_problems{severity="warning",object=""} > 0
        for: 5m
        labels: { severity: warning }
        annotations: *problem

      - alert: LongspanNoLeader
        expr: absent(longspan_leader == 1)
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: No controller is the leader
          description: Classes continue, and new ones start until the nodes' snapshots expire. Check `/readyz` on each controller.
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

      - alert: LongspanEdgeRejecting
        expr: sum by (instance, node, reason) (increase(longspan_rejected_total{reason=~"too_many_.*|unavailable"}[5m])) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: Edge {{ or $labels.node $labels.instance }} is rejecting connections ({{ $labels.reason }})
          description: Add an edge or direct users to other edges. For `unavailable`, check that a controller is the leader.
          runbook: docs/operator/troubleshooting.md#an-encoder-cannot-publish

      - alert: LongspanFramesDropped
        expr: sum by (instance, node, reason) (rate(longspan_frames_dropped_total{reason!="duplicate"}[5m])) > 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Node {{ or $labels.node $labels.instance }} is dropping frames ({{ $labels.reason }})
          description: For `cache_full`, raise the node's `cache.size_mb`. `viewer_lag` means that viewers' own connections are slow.
          runbook: docs/operator/troubleshooting.md#a-viewer-sees-nothing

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
