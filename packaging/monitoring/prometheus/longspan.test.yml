# promtool test rules longspan.test.yml

rule_files: [longspan.rules.yml]
evaluation_interval: 15s

tests:
  - name: a healthy backbone fires no alerts
    interval: 15s
    input_series:
      - { series: 'longspan_leader{instance="first:9090"}', values: '1x480' }
      - { series: 'longspan_leader{instance="second:9090"}', values: '0x480' }
      - { series: 'longspan_config_age_seconds{instance="relay:9090"}', values: '2x480' }
      - { series: 'longspan_cert_expiry_seconds{instance="relay:9090"}', values: '530000x480' }
      - { series: 'longspan_log_disk_up{instance="relay:9090"}', values: '1x480' }
      - { series: 'longspan_public_cert_expiry_seconds{instance="edge:9090"}', values: '2500000x480' }
      # Invalid tokens and duplicate frames.
      - { series: 'longspan_rejected_total{instance="edge:9090",reason="token_invalid"}', values: '0+9x480' }
      - { series: 'longspan_frames_dropped_total{instance="edge:9090",reason="duplicate"}', values: '0+900x480' }
    promql_expr_test:
      - { expr: 'count(ALERTS) or vector(0)', eval_time: 2h, exp_samples: [{ labels: '{}', value: 0 }] }

  - name: a problem fires by its severity, and a note never does
    interval: 15s
    input_series:
      - { series: 'longspan_leader', values: '1x60' }
      - { series: 'longspan_problems{severity="critical",cause="link_loss",object="link cn ↔ hk"}', values: '0 1x3 0x55' }
      - { series: 'longspan_problem_classes{severity="critical",cause="link_loss",object="link cn ↔ hk"}', values: '0 2x3 0x55' }
      - { series: 'longspan_problems{severity="warning",cause="node_down",object="node a"}', values: '1x60' }
      - { series: 'longspan_problem_classes{severity="warning",cause="node_down",object="node a"}', values: '0x60' }
      - { series: 'longspan_problems{severity="warning",cause="webhook"}', values: '1x60' }
      - { series: 'longspan_problem_classes{severity="warning",cause="webhook"}', values: '0x60' }
      - { series: 'longspan_problems{severity="info",cause="link_loss"}', values: '1x60' }
      - { series: 'longspan_problem_classes{severity="info",cause="link_loss"}', values: '0x60' }
    alert_rule_test:
      - alertname: LongspanProblemCritical
        eval_time: 15s
        exp_alerts:
          - exp_labels: { severity: critical, cause: link_loss, object: link cn ↔ hk }
            exp_annotations:
              summary: 'link_loss at link cn ↔ hk; classes hurt: 2'
              description: Run `longspan status` for its classes and the next step.
              runbook: docs/operator/troubleshooting.md#an-alert-names-a-problem
    promql_expr_test:
      - expr: &causes 'count by (cause) (ALERTS{alertstate="firing"})'
        eval_time: 2m
        exp_samples: [{ labels: '{cause="node_down"}', value: 1 }]
      - expr: *causes
        eval_time: 6m
        exp_samples: [{ labels: '{cause="node_down"}', value: 1 }, { labels: '{cause="webhook"}', value: 1 }]

  - name: no leader
    interval: 15s
    input_series:
      - { series: 'longspan_leader{instance="first:9090"}', values: '1x20 stale' }
      - { series: 'longspan_leader{instance="second:9090"}', values: '0x22 1x4 0x40' }
    promql_expr_test:
      - expr: &leaders 'count(ALERTS{alertstate="firing",alertname="LongspanNoLeader"}) or vector(0)'
        eval_time: 6m
        exp_samples: [{ labels: '{}', value: 0 }]
      - { expr: *leaders, eval_time: 9m, exp_samples: [{ labels: '{}', value: 1 }] }

  - name: per-process alerts
    interval: 15s
    input_series:
      - { series: 'longspan_leader{instance="c"}', values: '1x200' }
      - { series: 'longspan_config_age_seconds{instance="r"}', values: '0+15x200' }
      - { series: 'longspan_cert_expiry_seconds{instance="r"}', values: '400000-15x200' }
      - { series: 'longspan_rejected_total{instance="e",reason="too_many_publishers"}', values: '0+1x200' }
      - { series: 'longspan_frames_dropped_total{instance="e",reason="viewer_lag"}', values: '0+60x200' }
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 40m
        exp_samples:
          - { labels: '{alertname="LongspanCertificateExpiresSoon"}', value: 1 }
          - { labels: '{alertname="LongspanEdgeRejecting"}', value: 1 }
          - { labels: '{alertname="LongspanFramesDropped"}', value: 1 }
          - { labels: '{alertname="LongspanRoutesStale"}', value: 1 }

  - name: a store that is down is reported before the spool is full
    interval: 15s
    input_series:
      - { series: 'longspan_leader{instance="c"}', values: '1x80' }
      - { series: 'longspan_recordings_failed_total{instance="c"}', values: '0x20 1x60' }
      - { series: 'longspan_recording_spool_bytes{instance="filling"}', values: '0+50000000x80' }
      - { series: 'longspan_recording_spool_free_bytes{instance="filling"}', values: '10000000000-50000000x80' }
      - { series: 'longspan_recording_spool_bytes{instance="slow"}', values: '0+5000000x80' }
      - { series: 'longspan_recording_spool_free_bytes{instance="slow"}', values: '10000000000-5000000x80' }
    promql_expr_test:
      - expr: 'count by (alertname, instance) (ALERTS{alertstate="firing"})'
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="LongspanRecordingFailed",instance="c"}', value: 1 }
          - { labels: '{alertname="LongspanSpoolFillingUp",instance="filling"}', value: 1 }

  - name: public certificates
    interval: 15s
    input_series:
      - { series: 'longspan_leader{instance="c"}', values: '1x80' }
      - { series: 'longspan_public_cert_expiry_seconds{instance="renewed"}', values: '864000x80' }
      - { series: 'longspan_public_cert_expiry_seconds{instance="soon"}', values: '863999x80' }
      - { series: 'longspan_public_cert_expiry_seconds{instance="none"}', values: '0x80' }
    promql_expr_test:
      - expr: 'count by (alertname, instance) (ALERTS{alertstate="firing"})'
        eval_time: 16m
        exp_samples:
          - { labels: '{alertname="LongspanPublicCertificateExpired",instance="none"}', value: 1 }
          - { labels: '{alertname="LongspanPublicCertificateExpiresSoon",instance="none"}', value: 1 }
          - { labels: '{alertname="LongspanPublicCertificateExpiresSoon",instance="soon"}', value: 1 }

  - name: a single loss is reported, also as the first value of its series, and then resolves
    interval: 1m
    input_series:
      - { series: 'longspan_leader{instance="c"}', values: '1x60' }
      - { series: 'longspan_recordings_incomplete_total{instance="c"}', values: '0x20 1x40' }
      - { series: 'longspan_webhook_events_total{instance="c",result="delivered"}', values: '_x20 1+9x40' }
      - { series: 'longspan_webhook_events_total{instance="c",result="dropped"}', values: '_x20 1x40' }
      - { series: 'longspan_records_lost_total{instance="e",to="disk"}', values: '0x20 9x40' }
      - { series: 'longspan_records_lost_total{instance="e",to="otlp"}', values: '_x20 9x40' }
      - { series: 'longspan_records_lost_total{instance="r",to="disk"}', values: '_x20 0x40' }
      - { series: 'longspan_usage_lost_total{instance="e"}', values: '0x20 1x40' }
    promql_expr_test:
      - expr: &losses 'count by (alertname, instance) (ALERTS{alertstate="firing"})'
        eval_time: 25m
        exp_samples:
          - { labels: '{alertname="LongspanRecordingIncomplete",instance="c"}', value: 1 }
          - { labels: '{alertname="LongspanRecordsLost",instance="e"}', value: 2 }
          - { labels: '{alertname="LongspanUsageLost",instance="e"}', value: 1 }
          - { labels: '{alertname="LongspanWebhookEventsDropped",instance="c"}', value: 1 }
      - { expr: *losses, eval_time: 40m, exp_samples: [] }

  - name: a node that is cut off with a snapshot for an hour, one that is connected, and one with snapshots switched off
    interval: 1m
    input_series:
      - { series: 'longspan_leader{instance="c"}', values: '1x90' }
      - { series: 'longspan_snapshot_age_seconds{instance="cut"}', values: '0+60x90' }
      - { series: 'longspan_snapshot_remaining_seconds{instance="cut"}', values: '3600-60x60 0x30' }
      - { series: 'longspan_unrecorded_actions{instance="cut"}', values: '0x15 2x75' }
      - { series: 'longspan_snapshot_age_seconds{instance="connected"}', values: '60x90' }
      - { series: 'longspan_snapshot_remaining_seconds{instance="connected"}', values: '3540x90' }
      - { series: 'longspan_snapshot_age_seconds{instance="off"}', values: '0+60x90' }
      - { series: 'longspan_snapshot_remaining_seconds{instance="off"}', values: '0x90' }
    promql_expr_test:
      - { expr: *losses, eval_time: 29m, exp_samples: [] }
      - expr: *losses
        eval_time: 35m
        exp_samples: &cut
          - { labels: '{alertname="LongspanActionsUnrecorded",instance="cut"}', value: 1 }
          - { labels: '{alertname="LongspanSnapshotExpiring",instance="cut"}', value: 1 }
      - { expr: *losses, eval_time: 80m, exp_samples: *cut }
