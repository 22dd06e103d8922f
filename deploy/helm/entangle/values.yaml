# The image built from the Dockerfile. It holds the operator and the server. Required.
image: ""
imagePullSecrets: []
clusterDomain: cluster.local
log: info
resources:
  requests: { cpu: 20m, memory: 64Mi }
  limits: { memory: 256Mi }

# Who serves the gateways' load to autoscalers. A Kubernetes cluster has one external metrics provider.
#   none                CPU and memory targets only
#   operator            the operator itself
#   prometheus-adapter  writes a ConfigMap with rules for that adapter
#   keda                writes a ScaledObject for each entry of keda.pools
externalMetrics: none

keda:
  prometheus: http://prometheus-operated.monitoring.svc:9090
  # For pools without `autoscaling`: { name, namespace, minReplicas, maxReplicas, requestsInFlight }
  pools: []

serviceMonitor:
  enabled: false
  labels: {}
