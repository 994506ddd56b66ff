{{- $name := include "ringlog.name" . }}
{{- $external := .Values.external }}
{{- $voters := list }}
{{- range until (int .Values.replicas) }}
{{- $voters = append $voters (printf "%d@%s-%d.%s:9093" . $name . (include "ringlog.domain" $)) }}
{{- end -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "ringlog.labels" . | nindent 4 }}
data:
  ringlog.toml: |
    # The data lies in a subdirectory, because the root of a volume may have lost+found in it.
    data-dir = "/var/lib/ringlog/data"
    voters = {{ join "," $voters | quote }}
    controller-listen = ":9093"

    [kafka]
    {{- range $key, $value := mergeOverwrite (include "ringlog.settings" . | fromYaml) .Values.settings }}
    {{ quote $key }} = {{ toJson $value }}
    {{- end }}
  {{- if $external.enabled }}
  # The image has no shell that could pick a pod's address, so each node looks its own up here.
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
