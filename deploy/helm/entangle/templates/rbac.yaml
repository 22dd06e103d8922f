apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ .Release.Name }}-operator
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ .Release.Name }}-operator
rules:
  - { apiGroups: [entangle.io], resources: [entanglegatewaypools], verbs: [get, list, watch] }
  # Patched for their finalizers.
  - { apiGroups: [entangle.io], resources: [entangleclusters, entanglebuckets, entangleaccesskeys], verbs: [get, list, watch, patch] }
  - apiGroups: [entangle.io]
    resources: [entangleclusters/status, entanglegatewaypools/status, entanglebuckets/status, entangleaccesskeys/status]
    verbs: [patch]
  {{- if include "entangle.upgradesCrds" . }}
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    resourceNames: [entangleclusters.entangle.io, entanglegatewaypools.entangle.io, entanglebuckets.entangle.io, entangleaccesskeys.entangle.io]
    verbs: [create, patch]
  {{- end }}
  - { apiGroups: [""], resources: [pods], verbs: [list, watch, create, delete] }
  - { apiGroups: [""], resources: [persistentvolumeclaims], verbs: [list, watch, create, patch, delete] }
  - { apiGroups: [""], resources: [secrets], verbs: [get, list, watch, create, patch, delete] }
  - { apiGroups: [""], resources: [services], verbs: [get, create, patch, delete] }
  # To see whether a member's node is being drained.
  - { apiGroups: [""], resources: [nodes], verbs: [get, list, watch] }
  # For the labels of tenants, and the user IDs that OpenShift assigns.
  - { apiGroups: [""], resources: [namespaces], verbs: [get] }
  - { apiGroups: [apps], resources: [deployments], verbs: [get, list, watch, create, patch] }
  - { apiGroups: [batch], resources: [cronjobs], verbs: [get, create, patch, delete] }
  - { apiGroups: [policy], resources: [poddisruptionbudgets], verbs: [get, create, patch] }
  - { apiGroups: [autoscaling], resources: [horizontalpodautoscalers], verbs: [get, create, patch, delete] }
  - { apiGroups: [events.k8s.io], resources: [events], verbs: [create, patch] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ .Release.Name }}-operator
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ .Release.Name }}-operator }
subjects:
  - { kind: ServiceAccount, name: {{ .Release.Name }}-operator, namespace: {{ .Release.Namespace }} }
---
# Whoever may edit a namespace may ask for buckets and keys there. Each cluster's spec.tenants decides.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ .Release.Name }}-tenant
  labels: { rbac.authorization.k8s.io/aggregate-to-edit: "true" }
rules:
  - { apiGroups: [entangle.io], resources: [entanglebuckets, entangleaccesskeys], verbs: [get, list, watch, create, update, patch, delete] }
