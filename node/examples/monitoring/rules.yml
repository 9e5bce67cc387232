# Rules for Prometheus. They expect that the scrape job is named "presage". See docs/guides/monitoring.md.
groups:
  - name: presage-ratios
    rules:
      # "or 0 * …" substitutes for counters that have not counted anything yet.
      - record: site:presage_requests:rate5m
        expr: sum by (site) (rate(presage_http_requests_total{cache!="none"}[5m]))
      - record: site:presage_responses:rate5m
        expr: sum by (site) (rate(presage_http_requests_total{site!=""}[5m]))
      - record: site:presage_successes:rate5m
        expr: |
          sum by (site) (rate(presage_http_requests_total{site!="",status=~"[123]xx"}[5m]))
          or 0 * site:presage_responses:rate5m
      - record: site:presage_client_errors:ratio_rate5m
        expr: |
          (sum by (site) (rate(presage_http_requests_total{status="4xx"}[5m])) or 0 * site:presage_responses:rate5m)
          / site:presage_responses:rate5m
      - record: site:presage_usual_responses:rate5m
        expr: quantile_over_time(0.5, site:presage_responses:rate5m[2h])
      - record: site:presage_usual_successes:rate5m
        expr: quantile_over_time(0.5, site:presage_successes:rate5m[2h])
      - record: job:presage_misdirected:rate5m
        expr: sum(rate(presage_edge_refused_total{code="HTTP_UNKNOWN_SITE"}[5m])) or vector(0)
      # 0 unless a site has lost a third of its usual requests.
      - record: site:presage_lost_requests:rate5m
        expr: |
          site:presage_usual_responses:rate5m - site:presage_responses:rate5m
          > site:presage_usual_responses:rate5m / 3 > 0.1
          or 0 * site:presage_responses:rate5m
      # The last change of each site within an hour, or 0. Alerts name it.
      - record: site:presage_changed:timestamp_seconds
        expr: |
          topk by (site) (1, max by (site, change) (presage_site_changed_timestamp_seconds > time() - 3600))
          or on (site) 0 * site:presage_responses:rate5m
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

      - alert: PresageSiteFailing
        expr: count by (site, status, rule, change) (presage_site_failing_since_timestamp_seconds)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The site {{ $labels.site }} fails with {{ $labels.status }}{{ with $labels.rule }} from the rule {{ . }}{{ end }}{{ with $labels.change }}, since {{ . }}{{ end }}. PoPs affected: {{ $value }}."
          description: "`presage status` says what to do. If it follows a change, take that back."

      # A scanner adds 4xx, but takes no good responses away.
      - alert: PresageClientErrors
        expr: |
          site:presage_client_errors:ratio_rate5m > 0.5
          and site:presage_successes:rate5m < 0.5 * site:presage_usual_successes:rate5m
          and site:presage_responses:rate5m > 0.5 * site:presage_usual_successes:rate5m > 0.05
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: '{{ $value | humanizePercentage }} of the requests for {{ $labels.site }} get 4xx.{{ range printf "site:presage_changed:timestamp_seconds{site=%q} > 0" $labels.site | query }} Its last change was {{ .Labels.change }}, at {{ humanizeTimestamp .Value }}.{{ end }}'
          description: "Good responses have halved, too. Check the rules with `presage explain URL`, then the origin."

      # Scanners ask for unknown hosts all the time, so a site must have lost requests as well.
      - alert: PresageMisdirected
        expr: |
          site:presage_lost_requests:rate5m > 0
          and on () job:presage_misdirected:rate5m - quantile_over_time(0.5, job:presage_misdirected:rate5m[2h])
            > 0.5 * sum(site:presage_lost_requests:rate5m)
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.site }} has lost requests, which now get 421.{{ range printf "site:presage_changed:timestamp_seconds{site=%q} > 0" $labels.site | query }} Its last change was {{ .Labels.change }}, at {{ humanizeTimestamp .Value }}.{{ end }}'
          description: "A host name that clients use is in no site. Add it to the charter again, or point it elsewhere."

      - alert: PresageTrafficLost
        expr: |
          site:presage_responses:rate5m < 0.2 * site:presage_usual_responses:rate5m
          and site:presage_usual_successes:rate5m > 1
          unless on (site) ALERTS{alertname="PresageMisdirected"}
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.site }} has lost most of its requests.{{ range printf "site:presage_changed:timestamp_seconds{site=%q} > 0" $labels.site | query }} Its last change was {{ .Labels.change }}, at {{ humanizeTimestamp .Value }}.{{ end }}'
          description: "Check that its names resolve to the PoPs, and its TLS certificate, with `presage doctor`."

      - alert: PresageServerErrors
        expr: |
          sum by (instance, site) (rate(presage_http_requests_total{status="5xx"}[5m]))
          / sum by (instance, site) (rate(presage_http_requests_total[5m])) > 0.05
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: '{{ $value | humanizePercentage }} of the requests for {{ $labels.site }} fail at {{ $labels.instance }}.{{ range printf "site:presage_changed:timestamp_seconds{site=%q} > 0" $labels.site | query }} Its last change was {{ .Labels.change }}, at {{ humanizeTimestamp .Value }}.{{ end }}'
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

      - alert: PresageClockWrong
        expr: abs(presage_time_seconds - timestamp(presage_time_seconds)) > 30
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The clock of {{ $labels.instance }} differs from that of Prometheus by {{ $value | humanizeDuration }}."
          description: "Synchronize it with NTP. Lifetimes, signed URLs and certificates depend on it."

      # If one Prometheus watches several clusters, give their targets a label "cluster".
      - alert: PresageChartersDiffer
        expr: |
          (presage_charter_version > 0)
          < on (job, cluster) group_left () max by (job, cluster) (presage_charter_version)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} still serves with charter {{ $value }}, but other PoPs have a newer one."
          description: "`presage status` there says why. Check its release and its connections to the other PoPs."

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
          summary: 'The hit ratio of {{ $labels.site }} fell to {{ $value | humanizePercentage }}.{{ range printf "site:presage_changed:timestamp_seconds{site=%q} > 0" $labels.site | query }} Its last change was {{ .Labels.change }}, at {{ humanizeTimestamp .Value }}.{{ end }}'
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
          description: "docs/reference/limits.md explains the limit and its setting."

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
          description: "Look up {{ $labels.code }} in docs/reference/errors.md."
