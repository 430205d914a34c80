# Alerts for a Longspan backbone. `runbook` is relative to the repository. Tests: longspan.test.yml.

groups:
  - name: longspan
    rules:
      # A process that stopped disappears from the controller's list, and its series ends. One that was taken away for
      # good is forgotten after an hour.
      - alert: LongspanNodeDown
        expr: last_over_time(up{job="longspan"}[1h]) unless up{job="longspan"} == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.role }} {{ or $labels.node $labels.instance }} does not answer"
          description: Look at the process and its log, and at the machine. Other nodes have taken its work over.
          runbook: docs/operating.md#a-node-does-not-answer

      - alert: LongspanLinkDown
        expr: longspan_link_up == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: The link from {{ $labels.from }} to {{ $labels.to }} over {{ $labels.net }} is down
          description: Streams go another way. Check that UDP passes between the two machines; ask the link's provider.
          runbook: docs/operating.md#a-link-is-bad

      - alert: LongspanLinkDegraded
        expr: longspan_link_loss_ratio > 0.02 and longspan_link_up == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The link from {{ $labels.from }} to {{ $labels.to }} loses {{ $value | humanizePercentage }}
          description: Streams that have a better way take it. Ask the link's provider; make the link cost more if it stays.
          runbook: docs/operating.md#a-link-is-bad

      - alert: LongspanNoLeader
        expr: absent(longspan_leader == 1)
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: No controller leads
          description: Lessons go on, but nobody new can publish. `/readyz` of each controller says what is missing.
          runbook: docs/operating.md#no-controller-answers

      - alert: LongspanStoreDown
        expr: longspan_leader == 1 and longspan_store_up == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: The store of the controller that leads takes no changes
          description: Lessons go on, but nobody new can publish. `/readyz` of {{ $labels.instance }} names the reason.
          runbook: docs/operating.md#no-controller-answers

      - alert: LongspanRoutesStale
        expr: longspan_config_age_seconds > 60
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: No controller has told {{ or $labels.node $labels.instance }} anything for {{ $value | humanizeDuration }}
          description: It goes on by its last route table. Check that it reaches TCP port 7440 of the controllers.
          runbook: docs/operating.md#no-controller-answers

      # Certificates that renew themselves have six days left at least, with the default `tls.lifetime_hours`.
      - alert: LongspanCertificateExpiresSoon
        expr: longspan_cert_expiry_seconds < 5 * 86400
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: The certificate of {{ or $labels.node $labels.instance }} ends in {{ $value | humanizeDuration }}
          description: Replace it, or look into the node's log for why it is not renewed. Afterwards no other node talks to it.
          runbook: docs/operating.md#a-certificate-ends

      # Only where there were enough relays for three copies of each room.
      - alert: LongspanRoomLogReduced
        expr: >-
          longspan_placement_groups_reduced > longspan_placement_groups_stopped and longspan_leader == 1
          and ignoring(role) max_over_time(longspan_nodes{role="relay"}[1d]) >= 3
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The messages of some rooms are kept by fewer than three relays
          description: Bring the missing relay back, or add one. `longspan room groups` shows which groups lack a member.
          runbook: docs/operating.md#rooms-take-no-messages

      - alert: LongspanRoomLogStopped
        expr: longspan_placement_groups_stopped > 0 and longspan_leader == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Some rooms take no messages
          description: Two of the three relays that keep them are missing. `longspan room groups` names them; bring one back.
          runbook: docs/operating.md#rooms-take-no-messages

      - alert: LongspanDiskFailing
        expr: longspan_log_disk_up == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: Relay {{ or $labels.node $labels.instance }} cannot write to its disk
          description: Make room on it, 1 MB at least. `/readyz` of the relay names the file and the error.
          runbook: docs/operating.md#a-relays-disk-is-full

      - alert: LongspanEdgeRejecting
        expr: sum by (instance, node, reason) (increase(longspan_rejected_total{reason=~"too_many_.*|unavailable"}[5m])) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: Edge {{ or $labels.node $labels.instance }} turns users away ({{ $labels.reason }})
          description: Add an edge, or send users to others; for `unavailable` see that a controller leads.
          runbook: docs/operating.md#an-encoder-cannot-publish

      - alert: LongspanTracksShed
        expr: increase(longspan_tracks_shed_total[10m]) > 0
        labels: { severity: warning }
        annotations:
          summary: A link to {{ or $labels.node $labels.instance }} is full
          description: Tracks go another way. Give the link more capacity, or say in `links.capacities` that it has more.
          runbook: docs/operating.md#a-link-is-bad

      - alert: LongspanFramesDropped
        expr: sum by (instance, node, reason) (rate(longspan_frames_dropped_total{reason!="duplicate"}[5m])) > 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Viewers miss pictures at {{ or $labels.node $labels.instance }} ({{ $labels.reason }})
          description: For `cache_full` raise the node's `cache.size_mb`; else look at the links on the way.
          runbook: docs/operating.md#a-viewer-sees-nothing
