{{/*
The pod template of a Postrider service. Takes:
  root, component, group   whose pod it is
  values                  the component's block of values
  ports                   containerPorts by name
  serves                  the port that others connect to, if any
  graceSeconds            how long the pod may take to end
  preStopSeconds          how long it goes on as before, until nobody is sent to it any more
  env                     variables of its own
  ownConfig               its configuration, if it gets only a part of the whole
  args                    the service's arguments, if they are not the component's name
  test                    the arguments of a command that runs once, in place of the service, with ingest's configuration
*/}}
{{- define "postrider.pod" -}}
{{- $values := .root.Values -}}
{{- $extraEnv := include "postrider.extraEnv" . | fromYamlArray -}}
metadata:
  {{- include "postrider.pod.metadata" . | nindent 2 }}
spec:
  {{- include "postrider.pod.shared" . | nindent 2 }}
  {{- if .test }}
  restartPolicy: Never
  {{- end }}
  terminationGracePeriodSeconds: {{ .graceSeconds }}
  {{- if .values.hostNetwork }}
  hostNetwork: true
  dnsPolicy: ClusterFirstWithHostNet
  {{- end }}
  securityContext:
    {{- toYaml $values.podSecurityContext | nindent 4 }}
    {{- if not .values.hostNetwork }}
    # SMTP has ports below 1024, and nobody here is root.
    sysctls: [{ name: net.ipv4.ip_unprivileged_port_start, value: "0" }]
    {{- end }}
  {{- include "postrider.scheduling" . | trim | nindent 2 }}
  {{- if or .simulator .values.sidecars }}
  initContainers:
    {{- if .simulator }}
    {{- include "postrider.simulator" . | nindent 4 }}
    {{- end }}
    {{- include "postrider.sidecars" . | nindent 4 }}
  {{- end }}
  containers:
    - name: {{ .component }}
      {{- include "postrider.container" .root | nindent 6 }}
      args: {{ .test | default .args | default (list .component) | toJson }}
      env:
        - name: POSTRIDER_CONFIG
          value: /etc/postrider/postrider.json
        {{- $overridden := list }}
        {{- range $extraEnv }}{{ $overridden = append $overridden .name }}{{ end }}
        {{- /* $(NAME) works only after NAME is defined, and extraEnv may define it. */}}
        {{- $referring := list }}
        {{- range concat (.env | default list) (include "postrider.env.stores" .root | fromYamlArray) (include "postrider.env.otlp" .root | fromYamlArray) }}
        {{- if has .name $overridden }}
        {{- else if contains "$(" (.value | default "") }}
        {{- $referring = append $referring . }}
        {{- else }}
        {{- list . | toYaml | nindent 8 }}
        {{- end }}
        {{- end }}
        {{- with concat $extraEnv $referring }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with $values.extraEnvFrom }}
      envFrom:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- if not .test }}
      ports:
        {{- range $name, $port := .ports }}
        - name: {{ $name }}
          containerPort: {{ $port }}
        {{- end }}
      # Asks only whether the process itself is well: an outage of NATS must not restart everything.
      livenessProbe:
        httpGet: { path: /livez, port: health }
        periodSeconds: 10
        failureThreshold: 6
      readinessProbe:
        {{- if .serves }}
        # It listens once it has found its queue. If it accepts no mail later, as when the queue is full, callers still hear why.
        tcpSocket: { port: {{ .serves }} }
        {{- else }}
        httpGet: { path: /readyz, port: health }
        {{- end }}
        periodSeconds: 5
      {{- end }}
      {{- with .preStopSeconds }}
      lifecycle:
        preStop:
          sleep:
            seconds: {{ . }}
      {{- end }}
      resources:
        {{- toYaml .values.resources | nindent 8 }}
      {{- include "postrider.mounts" .root | nindent 6 }}
  volumes:
    - name: config
      secret:
        secretName: {{ include "postrider.config.secretName" (ternary . (dict "root" .root "component" "ingest") (not .test)) }}
    - name: scratch
      emptyDir: {}
    {{- /* Numbered, because a Secret's name may have dots and be longer than a volume's. */}}
    {{- range $number, $_ := $values.secrets }}
    - name: secret-{{ $number }}
      secret:
        secretName: {{ . }}
    {{- end }}
    {{- range $store, $secret := include "postrider.authorities" .root | fromYaml }}
    - name: authority-{{ $store }}
      secret:
        secretName: {{ $secret }}
        items: [{ key: ca.crt, path: ca.crt }]
    {{- end }}
    {{- with $values.extraVolumes }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end -}}

{{/* The variables for all Postrider pods, and then those of the component, which replace them. */}}
{{- define "postrider.extraEnv" -}}
{{- $own := .values.extraEnv | default list -}}
{{- $names := list -}}
{{- range $own }}{{ $names = append $names .name }}{{ end -}}
{{- $shared := list -}}
{{- range .root.Values.extraEnv }}{{ if not (has .name $names) }}{{ $shared = append $shared . }}{{ end }}{{ end -}}
{{- concat $shared $own | default list | toYaml -}}
{{- end -}}

{{/* What all containers with Postrider's image have in common. */}}
{{- define "postrider.container" -}}
{{- if contains ":" (base .Values.image.repository) }}{{ fail "image.repository must not have a tag or a digest: set image.tag or image.digest" }}{{ end -}}
image: {{ include "postrider.image" (dict "root" . "image" .Values.image.repository) }}{{ with .Values.image.digest }}@{{ . }}{{ else }}:{{ .Values.image.tag | default .Chart.AppVersion }}{{ end }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  {{- toYaml .Values.containerSecurityContext | nindent 2 }}
{{- end -}}

{{/* Starts before the worker and ends after it, as a sidecar does. */}}
{{- define "postrider.simulator" -}}
- name: simulator
  {{- include "postrider.container" .root | nindent 2 }}
  restartPolicy: Always
  args: [mailsim]
  env:
    - name: POSTRIDER_CONFIG
      value: /etc/postrider/postrider.json
    # The worker has the port that the configuration names.
    - name: POSTRIDER__HEALTH__LISTEN
      value: 127.0.0.1:7926
  resources:
    {{- toYaml .root.Values.simulator.resources | nindent 4 }}
  {{- include "postrider.mounts" .root | nindent 2 }}
{{- end -}}

{{- define "postrider.mounts" -}}
volumeMounts:
  - name: config
    mountPath: /etc/postrider
    readOnly: true
  {{- $mounted := list }}
  {{- range .Values.extraVolumeMounts }}{{ $mounted = append $mounted .mountPath }}{{ end }}
  {{- if not (has "/tmp" $mounted) }}
  # Commands such as `postrider verify` write temporary files.
  - name: scratch
    mountPath: /tmp
  {{- end }}
  {{- range $number, $_ := .Values.secrets }}
  - name: secret-{{ $number }}
    mountPath: /etc/postrider-secrets/{{ . }}
    readOnly: true
  {{- end }}
  {{- range $store, $_ := include "postrider.authorities" . | fromYaml }}
  - name: authority-{{ $store }}
    mountPath: /etc/postrider-authorities/{{ $store }}
    readOnly: true
  {{- end }}
  {{- with .Values.extraVolumeMounts }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end -}}

{{/* The collector's address, and the attributes that tell installations and pods apart. */}}
{{- define "postrider.env.otlp" -}}
{{- if or .Values.monitoring.otlpEndpoint (.Values.config.telemetry).otlp_endpoint }}
- name: K8S_POD_NAME
  valueFrom: { fieldRef: { fieldPath: metadata.name } }
- name: K8S_NODE_NAME
  valueFrom: { fieldRef: { fieldPath: spec.nodeName } }
- name: OTEL_RESOURCE_ATTRIBUTES
  value: {{ list
    (printf "service.namespace=%s.%s" .Release.Namespace (include "postrider.fullname" .))
    "service.instance.id=$(K8S_POD_NAME)"
    (printf "k8s.namespace.name=%s" .Release.Namespace)
    "k8s.pod.name=$(K8S_POD_NAME)"
    "k8s.node.name=$(K8S_NODE_NAME)"
    | join "," }}
{{- end }}
{{- with .Values.monitoring.otlpEndpoint }}
- name: OTEL_EXPORTER_OTLP_ENDPOINT
  value: {{ quote . }}
{{- end }}
{{- with .Values.monitoring.otlpProtocol }}
- name: OTEL_EXPORTER_OTLP_PROTOCOL
  value: {{ quote . }}
{{- end }}
{{- end -}}
