{{- /* Refuses values that would break an existing cluster. In `helm template`, `lookup` finds nothing. */}}
{{- $name := include "ringlog.name" . }}
{{- $namespace := .Release.Namespace }}
{{- $layout := include "ringlog.layout" . | fromYaml }}
{{- $separate := .Values.controllers.separate }}
{{- $startOver := "To start again without the data, uninstall the release and delete its volume claims." }}

{{- /* The volume claims outlive `helm uninstall`, so these checks also cover a second install. */}}
{{- $claims := list }}
{{- $wasSeparate := false }}
{{- range (lookup "v1" "PersistentVolumeClaim" $namespace "").items }}
  {{- if regexMatch (printf `^data\d*-%s(-controller)?-\d+$` $name) .metadata.name }}
    {{- $isController := contains (print $name "-controller-") .metadata.name }}
    {{- $wasSeparate = or $wasSeparate $isController }}
    {{- if .spec.volumeName }}
      {{- $claims = append $claims (dict "name" .metadata.name "set" (ternary "controller" "broker" $isController)) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- if and $claims (ne $separate $wasSeparate) }}
  {{- fail (printf "The new controllers would lack the cluster's metadata. Set controllers.separate=%t. %s" $wasSeparate $startOver) }}
{{- end }}
{{- range $claims }}
  {{- $set := get $layout.sets .set }}
  {{- $disk := splitList "-" .name | first | trimPrefix "data" | default 1 | int }}
  {{- $index := splitList "-" .name | last | int }}
  {{- $id := print $set.idPrefix $index }}
  {{- if gt $disk (len $set.disks) }}
    {{- fail (printf "No pod would mount the volume claim %s. Set storage.disks to at least %d." .name $disk) }}
  {{- end }}
  {{- if and (ge $index (int $set.replicas)) (not (has $id (toStrings $.Values.decommissioned))) }}
    {{- fail (printf "No pod would mount the volume claim %s. Keep the number of replicas, or run `ringlog cluster decommission %s` and then add %s to the list `decommissioned`. %s" .name $id $id $startOver) }}
  {{- end }}
{{- end }}

{{- with dig "data" "ringlog.toml" "" (lookup "v1" "ConfigMap" $namespace $name) }}
  {{- $voters := int $layout.voters.count }}
  {{- $oldVoters := regexFind `(?m)^voters = .*` . | splitList "," | len }}
  {{- /* `decommission` takes the vote of a separate controller at once, but that of a broker only after its stop. */}}
  {{- if and (not $separate) (lt $voters $oldVoters) }}
    {{- if gt (int $.Values.replicas) $voters }}
      {{- fail (printf "Node %d is a controller, and would not start as only a broker. Set controllers.replicas=%d." $voters (min $oldVoters $.Values.replicas)) }}
    {{- end }}
    {{- $majority := add1 (div $oldVoters 2) }}
    {{- if lt $voters $majority }}
      {{- fail (printf "The cluster would lose the majority of its %d controllers. Set replicas to at least %d. %s" $oldVoters $majority $startOver) }}
    {{- end }}
  {{- end }}
  {{- if ne (contains "${env:NODE_PASSWORD}" .) (not (empty $.Values.sasl.secretName)) }}
    {{- fail (print "Nodes with and without logins cannot talk to each other. Leave sasl.secretName as it was. " $startOver) }}
  {{- end }}
  {{- if ne (contains "/etc/ringlog/tls" .) (not (empty $.Values.tls.secretName)) }}
    {{- fail "Nodes with and without TLS cannot talk to each other. Leave tls.secretName as it was, or stop all nodes with `helm uninstall`, which keeps the volumes, and install again." }}
  {{- end }}
{{- end }}

{{- with lookup "apps/v1" "StatefulSet" $namespace $name }}
  {{- if ne (len .spec.volumeClaimTemplates) (int $.Values.storage.disks) }}
    {{- fail (printf "Kubernetes cannot change the volumes of a StatefulSet. Run `kubectl -n %s delete statefulset %s --cascade=orphan`, which leaves the pods running. Then upgrade again, and delete one pod at a time." $namespace $name) }}
  {{- end }}
{{- end }}
