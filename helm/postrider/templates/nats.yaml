{{- if .Values.nats.enabled }}
{{- $name := printf "%s-nats" (include "postrider.fullname" .) }}
{{- $scope := dict "root" . "component" "nats" "name" $name "values" .Values.nats }}
{{- $config := include "postrider.nats.conf" . }}
{{- $isCluster := gt (int .Values.nats.replicas) 1 }}
{{- if and $isCluster (not .Values.nats.shareNodes) }}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "postrider.selector" $scope | fromYaml)) }}
{{- $required := append (((.Values.nats.affinity).podAntiAffinity).requiredDuringSchedulingIgnoredDuringExecution | default list) $term }}
{{- $apart := dict "affinity" (dict "podAntiAffinity" (dict "requiredDuringSchedulingIgnoredDuringExecution" $required)) }}
{{- $_ := set $scope "values" (mustMergeOverwrite (deepCopy .Values.nats) $apart) }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "postrider.labels" $scope | nindent 4 }}
data:
  nats.conf: |
    {{- $config | nindent 4 }}
---
# Argo CD renders the chart without `lookup`. It applies this object first, and stops if Kubernetes refuses to change it.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-replicas-cannot-change
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "postrider.labels" $scope | nindent 4 }}
  annotations:
    argocd.argoproj.io/sync-wave: "-1"
immutable: true
data:
  replicas: {{ quote .Values.nats.replicas }}
---
# Any server that is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "postrider.labels" $scope | nindent 4 }}
spec:
  selector:
    {{- include "postrider.selector" $scope | nindent 4 }}
  ports:
    - name: nats
      port: 4222
      targetPort: nats
---
# Every server by its name, and all of them for those who ask how each stores.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-headless
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "postrider.labels" $scope | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "postrider.selector" $scope | nindent 4 }}
  ports:
    - name: nats
      port: 4222
      targetPort: nats
    - name: monitor
      port: 8222
      targetPort: monitor
    - name: cluster
      port: 6222
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "postrider.labels" $scope | nindent 4 }}
spec:
  serviceName: {{ $name }}-headless
  replicas: {{ .Values.nats.replicas }}
  # The first start needs a majority. Updates still go one by one.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- include "postrider.selector" $scope | nindent 6 }}
  template:
    metadata:
      {{- include "postrider.pod.metadata" (merge (dict "config" $config) $scope) | nindent 6 }}
    spec:
      {{- include "postrider.pod.shared" $scope | nindent 6 }}
      terminationGracePeriodSeconds: 60
      securityContext:
        {{- toYaml .Values.podSecurityContext | nindent 8 }}
      {{- include "postrider.scheduling" $scope | trim | nindent 6 }}
      initContainers:
        {{- include "postrider.nats.checkVolume" . | nindent 8 }}
        {{- include "postrider.sidecars" $scope | nindent 8 }}
      containers:
        - name: nats
          {{- include "postrider.nats.container" . | nindent 10 }}
          command: {{ include "postrider.store.command" (dict "values" .Values.nats "command" (list "nats-server" "--config" "/etc/nats/nats.conf") "reload" "nats-server --signal reload=1") }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            {{- if .Values.nats.passwordSecret }}
            {{- include "postrider.password" (dict "name" "NATS_PASSWORD" "values" .Values.nats) | nindent 12 }}
            # nats-server parses variables, and would take a password such as 12e4 for a number.
            - name: QUOTED_PASSWORD
              value: '"$(NATS_PASSWORD)"'
            {{- range $number := until (ternary (int .Values.nats.replicas) 0 $isCluster) }}
            - name: ROUTE_{{ $number }}
              value: '"nats://route:$(NATS_PASSWORD)@{{ $name }}-{{ $number }}.{{ $name }}-headless:6222"'
            {{- end }}
            {{- end }}
            {{- with (.Values.nats.resources.limits | default dict).memory }}
            # Go cleans up in time, rather than being killed.
            - name: GOMEMLIMIT
              value: {{ div (mul (include "postrider.mebibytes" . | int64) 9) 10 }}MiB
            {{- end }}
          ports:
            - name: nats
              containerPort: 4222
            - name: monitor
              containerPort: 8222
            {{- if $isCluster }}
            - name: cluster
              containerPort: 6222
            {{- end }}
          # It reads all that it stores before it is well, and catches up with the others: the next one may only stop after that.
          startupProbe:
            httpGet: { path: /healthz, port: monitor }
            periodSeconds: 5
            failureThreshold: 360
          readinessProbe:
            httpGet: { path: "/healthz?js-server-only=true", port: monitor }
            periodSeconds: 5
          # After its disk was full, a server writes nothing until it is restarted. In a cluster it turns JetStream off.
          # A single server fails only the full check, which in a cluster would also depend on the other servers.
          livenessProbe:
            httpGet: { path: "/healthz{{ if $isCluster }}?js-enabled-only=true{{ end }}", port: monitor }
            timeoutSeconds: 5
            periodSeconds: 10
            failureThreshold: 6
          {{- if $isCluster }}
          lifecycle:
            preStop:
              exec:
                command: [nats-server, --signal, ldm=1]
          {{- end }}
          volumeMounts:
            - name: config
              mountPath: /etc/nats
              readOnly: true
            - name: data
              mountPath: /data
            {{- if .Values.nats.tlsSecret }}
            - name: tls
              mountPath: /etc/tls
              readOnly: true
            {{- end }}
      volumes:
        {{- with .Values.nats.tlsSecret }}
        - name: tls
          secret:
            secretName: {{ . }}
        {{- end }}
        - name: config
          configMap:
            name: {{ $name }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.nats.storage.className }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.nats.storage.size }}
{{- if $isCluster }}
---
{{ include "postrider.disruptionBudget" $scope }}
{{- end }}
{{- end }}
