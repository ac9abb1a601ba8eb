# The rights of holdfast/kubernetes. Apply this in the namespace of your pods, and give them
# `serviceAccountName: holdfast`. If they have an account already, name it in the RoleBinding.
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
