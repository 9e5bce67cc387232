# Rules for Prometheus. They expect that the scrape job is named "presage". See docs/monitoring.md.
groups:
  - name: presage-ratios
    rules:
      # "or 0 * …" stands in for counters that have not counted anything yet.
      - record: site:presage_requests:rate5m
        expr: sum by (site) (rate(presage_http_requests_total{cache!="none"}[5m]))
      - record: site:presage_bytes:rate5m
        expr: sum by (site) (rate(presage_http_response_bytes_total{cache!="none"}[5m]))
      - record: site:presage_hits:ratio_rate5m
        expr: |
          (sum by (site) (rate(presage_http_requests_total{cache=~"hit|stale|revalidated"}[5m])) or 0 * site:presage_requests:rate5m)
          / site:presage_requests:rate5m
      - record: site:presage_hits_without_mirroring:ratio_rate5m
        expr: |
          ((sum by (site) (rate(presage_http_requests_total{cache=~"hit|stale|revalidated"}[5m])) or 0 * site:presage_requests:rate5m)
          - (sum by (site) (rate(presage_http_mirrored_hits_total[5m])) or 0 * site:presage_requests:rate5m))
          / site:presage_requests:rate5m
      - record: site:presage_origin_offload:ratio_rate5m
        expr: |
          1 - (sum by (site) (rate(presage_origin_bytes_total[5m])) or 0 * site:presage_bytes:rate5m)
          / site:presage_bytes:rate5m
      - record: site:presage_origin_offload_without_mirroring:ratio_rate5m
        expr: |
          ((sum by (site) (rate(presage_http_response_bytes_total{cache=~"hit|stale|revalidated"}[5m])) or 0 * site:presage_bytes:rate5m)
          - (sum by (site) (rate(presage_http_mirrored_bytes_total[5m])) or 0 * site:presage_bytes:rate5m))
          / site:presage_bytes:rate5m

  - name: presage-alerts
    rules:
      - alert: PresageDown
        expr: |
          up{job="presage"} == 0
          unless on (instance) last_over_time(presage_draining[1h]) == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not respond."
          description: "Check the service and its log. Before planned work, run `presage drain`, which silences this alert for an hour."

      - alert: PresageServerErrors
        expr: |
          sum by (instance, site) (rate(presage_http_requests_total{status="5xx"}[5m]))
          / sum by (instance, site) (rate(presage_http_requests_total[5m])) > 0.05
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests for {{ $labels.site }} fail at {{ $labels.instance }}."
          description: "Check the origin, then the errors and limits in `presage status`."

      - alert: PresageOriginUnreachable
        expr: |
          count by (site) (presage_origin_down_since_timestamp_seconds > 0
            and on (instance) rate(presage_origin_failures_total[5m]) > 0)
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} PoPs cannot reach the origin of {{ $labels.site }}."
          description: 'The log line "origin unreachable" has the reason. Stored responses are served until http.staleIfError ends.'

      - alert: PresageDnsFailures
        expr: |
          sum by (instance) (rate(presage_dns_answers_total{rcode="SERVFAIL"}[5m]))
          / sum by (instance) (rate(presage_dns_answers_total[5m])) > 0.05
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "DNS at {{ $labels.instance }} finds no PoP for some clients."
          description: "Check with `presage peers` that each site allows a healthy PoP."

      - alert: PresagePartitioned
        expr: presage_peers_connected == 0 and presage_peers_known > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has no peer, so it receives no purges."
          description: "Check the network and the firewall for the port of p2p.listen."

      - alert: PresageAgreementStalled
        expr: presage_agreement_degraded == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} plans without the cluster."
          description: "Clients are still served. Start the missing PoPs that `presage peers` lists."

      - alert: PresageDiverged
        expr: presage_agreement_diverged == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} computed another state than the cluster."
          description: "Follow the remedy in `presage status`."

      - alert: PresageSlowPurges
        expr: histogram_quantile(0.9, rate(presage_purge_latency_seconds_bucket[5m])) > 5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Purges take {{ $value | humanizeDuration }} to reach {{ $labels.instance }}."
          description: "Check the clocks and the connections of the PoPs. `presage purges` lists the acknowledgments."

      - alert: PresageHitRatioDropped
        expr: |
          site:presage_hits:ratio_rate5m < site:presage_hits:ratio_rate5m offset 1h - 0.2
          and site:presage_requests:rate5m > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The hit ratio of {{ $labels.site }} fell to {{ $value | humanizePercentage }}."
          description: "Look for a large purge with `presage purges`, and for a changed Cache-Control header at the origin."

      - alert: PresageDiskNearlyFull
        expr: presage_filesystem_avail_bytes / presage_filesystem_size_bytes < 0.05
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Only {{ $value | humanizePercentage }} of the disk is free at {{ $labels.instance }}."
          description: "Free disk space, or lower storage.budget."

      - alert: PresageCertificateExpiresSoon
        expr: presage_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The {{ $labels.kind }} certificate {{ $labels.name }} at {{ $labels.instance }} expires in {{ $value | humanizeDuration }}."
          description: "Renew a TLS certificate and send SIGHUP; for an automatic one, see `presage status`. Renew that of a PoP with `presage keys pop`, and restart the PoP."

      - alert: PresageLimitReached
        expr: rate(presage_limit_rejected_total[5m]) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} keeps reaching the limit {{ $labels.limit }}."
          description: "docs/limits.md explains the limit and its setting."

      - alert: PresageOverloaded
        expr: |
          presage_nodejs_eventloop_lag_p99_seconds > 0.25
          or on (instance) rate(presage_mailbox_overflow_total[5m]) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot keep up with its work."
          description: "Check the CPU load, and add a PoP to the region."

      - alert: PresageActorsFailing
        expr: increase(presage_actor_failures_total[15m]) > 2
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The actor {{ $labels.actor }} keeps failing at {{ $labels.instance }}."
          description: "Look up {{ $labels.code }} in docs/errors.md."
