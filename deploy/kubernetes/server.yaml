# Runs one Holdfast server with a persistent volume. It needs a Secret named holdfast-tls that
# contains tls.crt, tls.key, and ca.crt.
apiVersion: v1
kind: Service
metadata:
  name: holdfast
spec:
  # Only route to the first pod. A second pod would have its own store, so it could grant locks that
  # are already held.
  selector:
    statefulset.kubernetes.io/pod-name: holdfast-0
  ports:
    - { name: client, port: 2379, targetPort: client }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: holdfast
spec:
  replicas: 1
  serviceName: holdfast
  selector:
    matchLabels: { app.kubernetes.io/name: holdfast }
  template:
    metadata:
      labels: { app.kubernetes.io/name: holdfast }
    spec:
      automountServiceAccountToken: false
      # Service links would add HOLDFAST_* variables, which the server could mistake for options.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: holdfast
          image: holdfast:1.0.0-rc.4 # build deploy/Dockerfile and add your registry here
          ports:
            - { name: client, containerPort: 2379 }
            - { name: metrics, containerPort: 9090 }
          startupProbe:
            httpGet: { path: /livez, port: metrics }
            periodSeconds: 1
            failureThreshold: 120
          livenessProbe:
            httpGet: { path: /livez, port: metrics }
            timeoutSeconds: 5
          readinessProbe:
            httpGet: { path: /readyz, port: metrics }
            periodSeconds: 2
            timeoutSeconds: 2
          # There's no CPU limit, because throttling would delay lease renewals.
          resources:
            requests: { cpu: 250m, memory: 512Mi }
            limits: { memory: 2Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/holdfast }
            - { name: tls, mountPath: /etc/holdfast/server, readOnly: true }
            - { name: tmp, mountPath: /tmp }
      volumes:
        - { name: tls, secret: { secretName: holdfast-tls } }
        - { name: tmp, emptyDir: {} }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        # Use block storage, because the store won't open on a network file system.
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 10Gi }
