{{/* What scales a Deployment, by its `autoscaling.by`. */}}
{{- define "postrider.autoscaler" -}}
{{- $min := int .values.autoscaling.minReplicas -}}
{{- $max := int .values.autoscaling.maxReplicas -}}
{{- if gt $min $max -}}
{{- fail (printf "%s has autoscaling.minReplicas %d, but maxReplicas %d: raise maxReplicas" .name $min $max) -}}
{{- end -}}
{{- if eq (.values.autoscaling.by | default "cpu") "keda" -}}
{{ include "postrider.scaledObject" . }}
{{- else -}}
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: {{ .name }}
  namespace: {{ .root.Release.Namespace }}
  labels:
    {{- include "postrider.labels" . | nindent 4 }}
spec:
  scaleTargetRef:
    apiVersion: apps/v1
    kind: Deployment
    name: {{ .name }}
  minReplicas: {{ .values.autoscaling.minReplicas }}
  maxReplicas: {{ .values.autoscaling.maxReplicas }}
  metrics:
    - type: Resource
      resource:
        name: cpu
        target:
          type: Utilization
          averageUtilization: {{ .values.autoscaling.cpu }}
    {{- if eq (.values.autoscaling.by | default "cpu") "jobs" }}
    - type: Pods
      pods:
        metric:
          name: postrider_delivery_runnable
        target:
          type: AverageValue
          averageValue: {{ .values.autoscaling.jobs }}
    {{- end }}
  behavior:
    {{- include "postrider.scaling.behavior" . | nindent 4 }}
{{- end -}}
{{- end -}}

{{- define "postrider.scaling.behavior" -}}
scaleDown:
  # Each change moves parts of the queue from worker to worker.
  stabilizationWindowSeconds: 300
  policies:
    - type: Pods
      value: 1
      periodSeconds: 60
{{- end -}}

{{/* KEDA asks each worker itself, and finds them through a Service. */}}
{{- define "postrider.scaledObject" -}}
{{- $port := include "postrider.port" (include "postrider.config" .root | fromJson).health.listen -}}
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: {{ .name }}
  namespace: {{ .root.Release.Namespace }}
  labels:
    {{- include "postrider.labels" . | nindent 4 }}
spec:
  scaleTargetRef:
    name: {{ .name }}
  minReplicaCount: {{ .values.autoscaling.minReplicas }}
  maxReplicaCount: {{ .values.autoscaling.maxReplicas }}
  advanced:
    horizontalPodAutoscalerConfig:
      behavior:
        {{- include "postrider.scaling.behavior" . | nindent 8 }}
  triggers:
    - type: cpu
      metricType: Utilization
      metadata:
        value: {{ .values.autoscaling.cpu | quote }}
    - type: metrics-api
      metricType: AverageValue
      metadata:
        url: http://{{ .name }}.{{ .root.Release.Namespace }}:{{ $port }}/metrics
        format: prometheus
        valueLocation: postrider_delivery_runnable
        aggregateFromKubeServiceEndpoints: "true"
        aggregationType: sum
        targetValue: {{ .values.autoscaling.jobs | quote }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .name }}
  namespace: {{ .root.Release.Namespace }}
  labels:
    {{- include "postrider.labels" . | nindent 4 }}
spec:
  clusterIP: None
  selector:
    {{- include "postrider.selector" . | nindent 4 }}
  ports:
    - name: health
      port: {{ $port }}
      targetPort: health
{{- end -}}

{{/* What follows a Deployment: its autoscaler, and a disruption budget where more than one pod runs. */}}
{{- define "postrider.deployment.companions" -}}
{{- $replicas := .values.replicas -}}
{{- if .values.autoscaling.enabled -}}
{{- $replicas = .values.autoscaling.minReplicas }}
---
{{ include "postrider.autoscaler" . }}
{{- end }}
{{- if gt (int $replicas) 1 }}
---
{{ include "postrider.disruptionBudget" . }}
{{- end }}
{{- end -}}

{{/*
The `replicas` line of a Deployment. With autoscaling there is none, but removing it would reset the count to 1. So with server-side apply,
the current count stays until the autoscaler has changed it, and so owns the field.
*/}}
{{- define "postrider.replicas" -}}
{{- if not .values.autoscaling.enabled -}}
replicas: {{ .values.replicas }}
{{- else -}}
{{- with lookup "apps/v1" "Deployment" .root.Release.Namespace .name -}}
{{- $owners := list -}}
{{- range .metadata.managedFields -}}
{{- if hasKey (get .fieldsV1 "f:spec" | default dict) "f:replicas" -}}
{{- $owners = append $owners .operation -}}
{{- end -}}
{{- end -}}
{{- if eq (join "," $owners) "Apply" -}}
replicas: {{ .spec.replicas }}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
