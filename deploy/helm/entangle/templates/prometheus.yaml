{{- if .Values.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ .Release.Name }}
  labels: {{ toJson .Values.serviceMonitor.labels }}
spec:
  namespaceSelector: { any: true }
  selector:
    matchLabels: { app.kubernetes.io/name: entangle }
  endpoints:
    - port: admin
      relabelings:
        - { sourceLabels: [__meta_kubernetes_pod_label_app_kubernetes_io_instance], targetLabel: pool }
        # The alert rules need one job for all groups of a store, with `entangle` in its name. The default is each Service's name.
        - { sourceLabels: [__meta_kubernetes_namespace], targetLabel: job, replacement: entangle-$1 }
{{- end }}
{{- if eq .Values.externalMetrics "prometheus-adapter" }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-adapter-rules
data:
  config.yaml: |
    externalRules:
    {{- range $metric, $combine := dict "requests_in_flight" "sum" "queue_delay_seconds" "avg" }}
      - seriesQuery: entangle_gateway_{{ $metric }}
        resources: { overrides: { namespace: { resource: namespace } } }
        metricsQuery: {{ $combine }}(<<.Series>>{<<.LabelMatchers>>}) unless avg(entangle_gateway_members_busy{<<.LabelMatchers>>}) > 0.5
    {{- end }}
{{- end }}
{{- if eq .Values.externalMetrics "keda" }}
{{- range .Values.keda.pools }}
{{- $labels := printf "{namespace=%q,pool=%q}" .namespace .name }}
---
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: {{ .name }}
  namespace: {{ .namespace }}
spec:
  scaleTargetRef: { apiVersion: entangle.io/v1alpha1, kind: EntangleGatewayPool, name: {{ .name }} }
  minReplicaCount: {{ .minReplicas }}
  maxReplicaCount: {{ .maxReplicas }}
  triggers:
    - type: prometheus
      metadata:
        serverAddress: {{ quote $.Values.keda.prometheus }}
        query: {{ printf "sum(entangle_gateway_requests_in_flight%s) unless avg(entangle_gateway_members_busy%s) > 0.5" $labels $labels | quote }}
        threshold: {{ quote .requestsInFlight }}
        # Without a value, keep the size.
        ignoreNullValues: "false"
{{- end }}
{{- end }}
