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
  - { apiGroups: [entangle.io], resources: [entangleclusters, entanglegatewaypools], verbs: [get, list, watch] }
  - { apiGroups: [entangle.io], resources: [entangleclusters/status, entanglegatewaypools/status], verbs: [patch] }
  - { apiGroups: [""], resources: [pods], verbs: [list, watch, create, delete] }
  - { apiGroups: [""], resources: [persistentvolumeclaims], verbs: [list, create, patch, delete] }
  - { apiGroups: [""], resources: [secrets], verbs: [get, list, create, patch, delete] }
  - { apiGroups: [""], resources: [services], verbs: [get, create, patch, delete] }
  # To see whether a member's node is cordoned.
  - { apiGroups: [""], resources: [nodes], verbs: [get] }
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
