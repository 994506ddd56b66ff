{{- $layout := include "ringlog.layout" . | fromYaml }}
{{- $name := include "ringlog.name" . -}}
# Gives each node its host name.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  labels: {{- include "ringlog.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # The nodes must find each other before any of them can become ready.
  publishNotReadyAddresses: true
  selector: {{- include "ringlog.selector" . | nindent 4 }}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
    - {name: controller, port: 9093, targetPort: controller}
---
# The address from which clients bootstrap, and the console.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "ringlog.labels" . | nindent 4 }}
spec:
  # A login to the console is valid only on the node that has taken it.
  sessionAffinity: ClientIP
  selector: {{- toYaml $layout.sets.broker.selector | nindent 4 }}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
    - {name: http, port: 9644, targetPort: http}
{{- with .Values.external }}
{{- range $index := until (ternary (int $.Values.replicas) 0 .enabled) }}
{{- $external := $.Values.external }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-{{ $index }}-external
  labels: {{- include "ringlog.labels" $ | nindent 4 }}
  {{- with $external.annotations }}
  annotations:
    {{- range $key, $value := . }}
    {{ $key }}: {{ if $external.hosts }}{{ replace "{host}" (index $external.hosts $index) $value | quote }}{{ else }}{{ quote $value }}{{ end }}
    {{- end }}
  {{- end }}
spec:
  type: {{ $external.type }}
  # The metadata tells clients which nodes serve. A load balancer would learn that later than they do.
  publishNotReadyAddresses: true
  {{- if and $external.sourceRanges (eq $external.type "LoadBalancer") }}
  loadBalancerSourceRanges: {{ toJson $external.sourceRanges }}
  {{- end }}
  selector:
    {{- include "ringlog.selector" $ | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ $name }}-{{ $index }}
  ports:
    - name: external
      port: {{ $external.port }}
      targetPort: external
      {{- if eq $external.type "NodePort" }}
      nodePort: {{ add $external.firstNodePort $index }}
      {{- end }}
{{- end }}
{{- end }}
