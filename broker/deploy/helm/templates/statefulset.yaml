{{- $name := include "ringlog.name" . }}
{{- $layout := include "ringlog.layout" . | fromYaml }}
{{- $scheme := include "ringlog.scheme" . }}
{{- $host := printf "$(POD_NAME).%s" (include "ringlog.domain" .) }}
{{- $advertised := printf "INTERNAL://%s:9092" $host }}
{{- if .Values.external.enabled }}
{{- $lookUp := "${file:/etc/ringlog/chart/external.properties:%s.$(RINGLOG_NODE_ID)}" }}
{{- $outside := ternary "$(MACHINE_IP)" (printf $lookUp "host") (empty .Values.external.hosts) }}
{{- $advertised = printf "%s,EXTERNAL://%s:%s" $advertised $outside (printf $lookUp "port") }}
{{- end }}
{{- /* The roles follow from the voters. They are left out, so that a new broker restarts no other node. */}}
{{- $config := omit (include (print .Template.BasePath "/configmap.yaml") . | fromYaml).data "roles.properties" }}
{{- range $role, $set := $layout.sets }}
{{- $isBroker := eq $role "broker" }}
{{- with $ }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $set.name }}
  labels: {{- include "ringlog.labels" . | nindent 4 }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ $set.replicas }}
  # No node of a new cluster becomes ready until all controllers run. Updates still go one pod at a time.
  podManagementPolicy: Parallel
  updateStrategy:
    type: {{ .Values.updateStrategy }}
  minReadySeconds: {{ .Values.minReadySeconds }}
  selector:
    matchLabels: {{- toYaml $set.selector | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (dict) $set.selector .Values.podLabels | toYaml | nindent 8 }}
      annotations:
        # A node reads its configuration only at its start, so a change must restart the pods.
        checksum/config: {{ toJson $config | sha256sum }}
        {{- if .Values.metrics.annotations }}
        prometheus.io/scrape: "true"
        prometheus.io/port: "9644"
        prometheus.io/scheme: {{ $scheme }}
        {{- end }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      serviceAccountName: {{ include "ringlog.serviceAccount" . }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
      securityContext: {{- toYaml .Values.podSecurityContext | nindent 8 }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- range $key := list "nodeSelector" "tolerations" "topologySpreadConstraints" "priorityClassName" }}
      {{- with index $.Values $key }}
      {{ $key }}: {{ toJson . }}
      {{- end }}
      {{- end }}
      {{- if .Values.oneNodePerMachine }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- toYaml $set.selector | nindent 18 }}
      {{- end }}
      containers:
        - name: ringlog
          image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: MACHINE_IP
              valueFrom: {fieldRef: {fieldPath: status.hostIP}}
            - name: POD_INDEX
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
            - name: RINGLOG_NODE_ID
              value: {{ $set.idPrefix }}$(POD_INDEX)
            - name: KAFKA_PROCESS_ROLES
              value: ${file:/etc/ringlog/chart/roles.properties:roles.$(RINGLOG_NODE_ID)}
            # The data lies in subdirectories, because the root of a volume may have lost+found in it.
            - name: RINGLOG_DATA_DIR
              value: {{ range $index, $disk := $set.disks }}{{ if $index }},{{ end }}{{ $disk.mountPath }}/data{{ end }}
            - name: RINGLOG_CONFIG
              value: /etc/ringlog/chart/ringlog.toml
            {{- if $isBroker }}
            - name: KAFKA_ADVERTISED_LISTENERS
              value: {{ quote $advertised }}
            {{- if .Values.racks.podLabel }}
            - name: KAFKA_BROKER_RACK
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['{{ .Values.racks.podLabel }}']"}}
            {{- else if .Values.racks.names }}
            - name: KAFKA_BROKER_RACK
              value: ${file:/etc/ringlog/chart/racks.properties:rack.$(RINGLOG_NODE_ID)}
            {{- end }}
            # YAML reads a bare `off` as false.
            - name: RINGLOG_CONSOLE
              value: {{ .Values.console | default "off" | quote }}
            {{- end }}
            {{- if .Values.tls.secretName }}
            - name: RINGLOG_HTTP_LISTEN
              value: https://0.0.0.0:9644
            {{- end }}
            {{- if .Values.sasl.secretName }}
            {{- if eq $role $layout.voters.set }}
            - name: RINGLOG_ADD_USER
              value: {{ quote .Values.sasl.user }}
            - name: RINGLOG_ADD_USER_PASSWORD
              valueFrom: {secretKeyRef: {name: {{ quote .Values.sasl.secretName }}, key: password}}
            {{- end }}
            - name: NODE_PASSWORD
              valueFrom: {secretKeyRef: {name: {{ quote .Values.sasl.secretName }}, key: nodePassword}}
            {{- end }}
            # These are for the commands that you run with `kubectl exec`.
            - name: RINGLOG_BOOTSTRAP_SERVER
              value: {{ ternary $host (printf "%s-0.%s" $name (include "ringlog.domain" .)) $isBroker }}:9092
            {{- if or .Values.sasl.secretName .Values.tls.secretName }}
            - name: RINGLOG_COMMAND_CONFIG
              value: /etc/ringlog/{{ if .Values.sasl.secretName }}sasl{{ else }}chart{{ end }}/client.properties
            {{- end }}
            {{- with .Values.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            {{- if $isBroker }}
            - {name: kafka, containerPort: 9092}
            {{- end }}
            - {name: controller, containerPort: 9093}
            {{- if and $isBroker .Values.external.enabled }}
            - {name: external, containerPort: 9094}
            {{- end }}
            - {name: http, containerPort: 9644}
          # No probe may use /health, which also fails when other nodes are down.
          startupProbe:
            httpGet: {path: /ready, port: http, scheme: {{ upper $scheme }}}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: {{ div .Values.startupSeconds 5 }}
          # A rolling update and a drain wait for this, and so for the replicas of the restarted node.
          readinessProbe:
            httpGet: {path: /caught-up, port: http, scheme: {{ upper $scheme }}}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 2
          livenessProbe:
            httpGet: {path: /ready, port: http, scheme: {{ upper $scheme }}}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 12
          resources: {{- toYaml $set.resources | nindent 12 }}
          securityContext: {{- toYaml .Values.securityContext | nindent 12 }}
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            {{- toYaml $set.disks | nindent 12 }}
            - {name: chart, mountPath: /etc/ringlog/chart, readOnly: true}
            {{- range $kind := list "tls" "sasl" }}
            {{- if (index $.Values $kind).secretName }}
            - {name: {{ $kind }}, mountPath: /etc/ringlog/{{ $kind }}, readOnly: true}
            {{- end }}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        - name: chart
          configMap: {name: {{ $name }}}
        {{- range $kind := list "tls" "sasl" }}
        {{- with (index $.Values $kind).secretName }}
        - name: {{ $kind }}
          # 288 is the mode 0440.
          secret: {secretName: {{ quote . }}, defaultMode: 288}
        {{- end }}
        {{- end }}
  volumeClaimTemplates:
    {{- range $set.disks }}
    - metadata:
        name: {{ .name }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $set.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ $set.storage.size }}
    {{- end }}
{{- end }}
{{- end }}
