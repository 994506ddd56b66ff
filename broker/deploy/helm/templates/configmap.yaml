{{- $name := include "ringlog.name" . }}
{{- $layout := include "ringlog.layout" . | fromYaml }}
{{- $external := .Values.external }}
{{- $settings := mergeOverwrite (include "ringlog.settings" . | fromYaml) .Values.settings }}
{{- if .Values.sasl.secretName }}
{{- /* The user's super.users are added to the chart's, without which the nodes could not replicate. */}}
{{- $users := list (print "User:" .Values.sasl.nodeUser) (print "User:" .Values.sasl.user) (get $settings "super.users") }}
{{- $_ := set $settings "super.users" (compact $users | join ";") }}
{{- end }}
{{- $voters := list }}
{{- $voting := get $layout.sets $layout.voters.set }}
{{- range until (int $layout.voters.count) }}
{{- $voters = append $voters (printf "%s%d@%s-%d.%s:9093" $voting.idPrefix . $voting.name . (include "ringlog.domain" $)) }}
{{- end -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "ringlog.labels" . | nindent 4 }}
data:
  ringlog.toml: |
    voters = {{ join "," $voters | quote }}
    controller-listen = ":9093"

    [kafka]
    {{- range $key, $value := $settings }}
    {{ quote $key }} = {{ toJson $value }}
    {{- end }}
  # All pods of a StatefulSet have the same variables, so each node looks its own values up in these files.
  roles.properties: |
    {{- range $role, $set := $layout.sets }}
    {{- range until (int $set.replicas) }}
    {{- $hasBoth := and (eq $layout.voters.set "broker") (lt . (int $layout.voters.count)) }}
    roles.{{ $set.idPrefix }}{{ . }}={{ ternary "broker,controller" $role $hasBoth }}
    {{- end }}
    {{- end }}
  {{- with .Values.racks.names }}
  racks.properties: |
    {{- range $index, $rack := . }}
    rack.{{ $index }}={{ $rack }}
    {{- end }}
  {{- end }}
  {{- if $external.enabled }}
  external.properties: |
    {{- range until (int .Values.replicas) }}
    {{- if $external.hosts }}
    host.{{ . }}={{ index $external.hosts . }}
    {{- end }}
    port.{{ . }}={{ ternary (add $external.firstNodePort .) (int $external.port) (eq $external.type "NodePort") }}
    {{- end }}
  {{- end }}
  {{- if and .Values.tls.secretName (not .Values.sasl.secretName) }}
  client.properties: |
    security.protocol=SSL
    ssl.truststore.type=PEM
    ssl.truststore.location=/etc/ringlog/tls/ca.crt
  {{- end }}
