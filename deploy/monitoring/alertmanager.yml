# Example for Alertmanager. Check it with `amtool check-config alertmanager.yml`.
#
# Prometheus sends the alerts about Muster, which have the label `job`. Muster sends the incidents of clusters itself:
# those alerts have the label `muster`, and name each cluster in `cluster_id`.
#
# Add no inhibition rules for these alerts, not even for escalations. Alertmanager can drop the end of an inhibited
# alert, and then take its next start for a repetition.
route:
  receiver: operators
  # With `severity`, a critical alert never waits for the `group_interval` of a warning.
  group_by: [alertname, severity, muster, job, region]
  group_wait: 30s
  group_interval: 5m
  repeat_interval: 12h
  routes:
    # `muster receiver test` must reach a person.
    - matchers: ['alertname="MusterTest"']
    # Visible in Alertmanager, but not sent.
    - matchers: ['severity="info"']
      receiver: none
    # Muster also sends the incidents about itself. If Prometheus has alerts.rules.yml, uncomment this route, so that
    # you get them only once.
    # - matchers: ['muster!=""', 'alertname!~"MusterCluster.*|Muster(Region|Fleet)Disrupted"']
    #   receiver: none
    # Muster has decided which of its alerts belong to one page, as it does for PagerDuty.
    - matchers: ['muster!=""', 'page!=""']
      group_by: [severity, page, restore]
      group_interval: 1m
    - matchers: ['alertname="MusterIncidentsOpen"']
      # The group can outlive its resolution, and the next outage then waits for this interval.
      group_interval: 1m
    # An alert that Muster has opened before feature level 10 has no `page`. Its end must reach the same group.
    - matchers: ['alertname=~"MusterCluster(Down|Missing|Lost)|Muster(Region|Fleet)Disrupted"']
      group_by: [severity, muster, region, component]
      group_interval: 1m
    # A second critical problem is as urgent as the first.
    - matchers: ['muster!=""', 'severity="critical"']
      group_interval: 1m

receivers:
  - name: none
  # Keep the services that you use. Alertmanager's default title starts with the ID of the page, so each of them
  # gets the number of alerts and the summary of the first one instead, which names the problem and the cluster. An
  # alert of other rules may have no summary, and then gives its name. A warning ends when its outage becomes critical.
  - name: operators
    slack_configs:
      - api_url: http://receiver.example/slack
        send_resolved: true
        title: '{{ $alerts := or .Alerts.Firing .Alerts }}{{ $first := index $alerts 0 }}{{ if eq .Status "resolved" }}{{ if $first.Annotations.escalated }}Escalated{{ else }}Resolved{{ end }}: {{ end }}{{ if gt (len $alerts) 1 }}{{ len $alerts }} alerts: {{ end }}{{ or $first.Annotations.summary $first.Labels.alertname }}'
        # A phone shows this in its notification.
        fallback: '{{ $alerts := or .Alerts.Firing .Alerts }}{{ $first := index $alerts 0 }}{{ if eq .Status "resolved" }}{{ if $first.Annotations.escalated }}Escalated{{ else }}Resolved{{ end }}: {{ end }}{{ if gt (len $alerts) 1 }}{{ len $alerts }} alerts: {{ end }}{{ or $first.Annotations.summary $first.Labels.alertname }}'
        text: "{{ range or .Alerts.Firing .Alerts }}{{ or .Annotations.resolution .Annotations.summary }}\n{{ end }}"
    email_configs:
      - to: operators@corp.example
        from: alertmanager@corp.example
        smarthost: mail.example:587
        send_resolved: true
        headers:
          Subject: '{{ $alerts := or .Alerts.Firing .Alerts }}{{ $first := index $alerts 0 }}{{ if eq .Status "resolved" }}{{ if $first.Annotations.escalated }}Escalated{{ else }}Resolved{{ end }}: {{ end }}{{ if gt (len $alerts) 1 }}{{ len $alerts }} alerts: {{ end }}{{ or $first.Annotations.summary $first.Labels.alertname }}'
    pagerduty_configs:
      - routing_key: replace-with-your-key
        # Delete this line to reach PagerDuty itself.
        url: http://receiver.example/pagerduty
        severity: '{{ .CommonLabels.severity }}'
        description: '{{ $alerts := or .Alerts.Firing .Alerts }}{{ $first := index $alerts 0 }}{{ if eq .Status "resolved" }}{{ if $first.Annotations.escalated }}Escalated{{ else }}Resolved{{ end }}: {{ end }}{{ if gt (len $alerts) 1 }}{{ len $alerts }} alerts: {{ end }}{{ or $first.Annotations.summary $first.Labels.alertname }}'
