{{- range (include "ringlog.layout" . | fromYaml).sets }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .name }}
  labels: {{- include "ringlog.labels" $ | nindent 4 }}
spec:
  # With three replicas and min.insync.replicas=2, writes go on while one node is away.
  maxUnavailable: 1
  selector:
    matchLabels: {{- toYaml .selector | nindent 6 }}
{{- end }}
