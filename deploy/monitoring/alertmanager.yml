# Example for Alertmanager. Check it with `amtool check-config alertmanager.yml`.
#
# Prometheus sends the alerts of alerts.rules.yml, which have the label `job` and count clusters. Muster can send its
# incidents to the same Alertmanager itself: those alerts have the label `muster`, and name each cluster in `cluster_id`.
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
    # If Muster sends all its incidents here, uncomment this route, so that Prometheus does not page for them again.
    # The exceptions can fire without an alert of Muster. If only some groups send theirs, add a matcher for `job`.
    # - matchers: ['replaceable!=""', 'replaceable!~"receiver|replica|retention|secret"']
    #   receiver: none
    # Muster has decided which of its alerts belong to one page, as it does for PagerDuty.
    - matchers: ['muster!=""', 'page!=""']
      group_by: [severity, page, restore]
      group_interval: 1m
    # An outage fires further alerts as it lasts. Without `alertname` in the group, they are one page.
    - matchers: ['muster=""', 'alertname=~"MusterClusters(Down|Missing|Lost)|Muster(Region|Fleet)Disrupted"']
      group_by: [severity, job, region]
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
  # gets the summary of the first alert instead, which names the problem and the cluster. An alert of other
  # rules may have no summary, and then gives its name.
  - name: operators
    slack_configs:
      - api_url: http://receiver.example/slack
        send_resolved: true
        title: '{{ if eq .Status "resolved" }}Resolved: {{ end }}{{ with index (or .Alerts.Firing .Alerts) 0 }}{{ or .Annotations.summary .Labels.alertname }}{{ end }}'
    email_configs:
      - to: operators@corp.example
        from: alertmanager@corp.example
        smarthost: mail.example:587
        send_resolved: true
        headers:
          Subject: '{{ if eq .Status "resolved" }}Resolved: {{ end }}{{ with index (or .Alerts.Firing .Alerts) 0 }}{{ or .Annotations.summary .Labels.alertname }}{{ end }}'
    pagerduty_configs:
      - routing_key: replace-with-your-key
        # Delete this line to reach PagerDuty itself.
        url: http://receiver.example/pagerduty
        severity: '{{ .CommonLabels.severity }}'
        description: '{{ if eq .Status "resolved" }}Resolved: {{ end }}{{ with index (or .Alerts.Firing .Alerts) 0 }}{{ or .Annotations.summary .Labels.alertname }}{{ end }}'
