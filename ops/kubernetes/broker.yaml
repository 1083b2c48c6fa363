# One broker, whose volume has the only copy of the data. It needs the Secret `narad`: see docs/operate/kubernetes.md.
apiVersion: v1
kind: Service
metadata:
  name: narad
spec:
  selector: {app.kubernetes.io/name: narad}
  ports:
    - {name: http, port: 7942, targetPort: http}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: narad
spec:
  # Without a bucket, a second pod would be another broker, with other topics.
  replicas: 1
  serviceName: narad
  selector:
    matchLabels: {app.kubernetes.io/name: narad}
  template:
    metadata:
      labels: {app.kubernetes.io/name: narad}
    spec:
      # Otherwise a Service called `narad-http` sets NARAD_HTTP_PORT, which the broker refuses.
      enableServiceLinks: false
      automountServiceAccountToken: false
      # More than the 10 s of http.shutdown_grace.
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 7942
        runAsGroup: 7942
        fsGroup: 7942
        # Otherwise each start changes the mode of every file.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: narad
          image: example.org/narad:TAG # Change this.
          args: [serve]
          envFrom:
            - secretRef: {name: narad}
          env:
            # Give the pods certificates, or say here that you trust their network: see docs/operate/kubernetes.md.
            - name: NARAD_SECURITY_ALLOW_CLEARTEXT
              value: "false" # Change this.
            - name: NARAD_NODE_ID
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
          ports:
            - {name: http, containerPort: 7942}
          # A start after a crash can have much to read, and gets ten minutes.
          startupProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 300
          livenessProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 3
          resources:
            requests: {cpu: 500m, memory: 1Gi}
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/narad}
            - {name: files, mountPath: /etc/narad, readOnly: true}
      volumes:
        # Keys and certificates. The codec `aead` refuses a key file that all users can read.
        - name: files
          secret: {secretName: narad-files, optional: true, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}
