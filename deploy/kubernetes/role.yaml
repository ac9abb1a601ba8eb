# The permissions that holdfast/kubernetes needs. Apply this file in your pods' namespace, and set
# `serviceAccountName: holdfast` on the pods. If they already have a service account, put its name
# in the RoleBinding instead.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: holdfast
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: holdfast
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, create, update, delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: holdfast
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: holdfast
subjects:
  - kind: ServiceAccount
    name: holdfast
