# A cluster of three nodes. It needs a bucket, etcd and the Secret `narad`: see docs/operate/kubernetes.md.
apiVersion: v1
kind: Service
metadata:
  name: narad
spec:
  selector: {app.kubernetes.io/name: narad}
  ports:
    - {name: http, port: 7942, targetPort: http}
---
# Gives each pod a name, also before it is ready: the leader calls a node while it joins.
apiVersion: v1
kind: Service
metadata:
  name: narad-pods
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: narad}
  ports:
    - {name: cluster, port: 7943, targetPort: cluster}
---
# Only nodes may call the port at which the cluster's secret travels in clear.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: narad
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: narad}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 7942}]
    - ports: [{port: 7943}]
      from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: narad}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: narad
spec:
  maxUnavailable: 1
  # A pod that is not ready must not hold up the drain of its machine.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {app.kubernetes.io/name: narad}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: narad
spec:
  replicas: 3
  serviceName: narad-pods
  # No pod's start waits for another pod. An update still replaces one at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: narad}
  template:
    metadata:
      labels: {app.kubernetes.io/name: narad}
    spec:
      # Otherwise a Service called `narad-http` sets NARAD_HTTP_PORT, which the broker refuses.
      enableServiceLinks: false
      automountServiceAccountToken: false
      # More than NARAD_HTTP_SHUTDOWN_DELAY and NARAD_HTTP_SHUTDOWN_GRACE together.
      terminationGracePeriodSeconds: 60
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: narad}
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: narad}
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
            - name: NARAD_BUCKET_URL
              value: s3://my-bucket/narad # Change this.
            - name: NARAD_CLUSTER_ETCD
              value: http://etcd-0.etcd:2379,http://etcd-1.etcd:2379,http://etcd-2.etcd:2379 # Change this.
            # Twice the number of replicas. It can only grow.
            - name: NARAD_CLUSTER_SHARDS
              value: "6"
            # Give the pods certificates, or say here that you trust their network: see docs/operate/kubernetes.md.
            - name: NARAD_SECURITY_ALLOW_CLEARTEXT
              value: "false" # Change this.
            - name: NARAD_NODE_ID
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: NARAD_CLUSTER_ADVERTISE
              value: http://$(POD_IP):7942
            # A stopping node serves this long, until no Service or load balancer sends it clients.
            - name: NARAD_HTTP_SHUTDOWN_DELAY
              value: 8s
            # It then has three quarters of this time to hand its shards over.
            - name: NARAD_HTTP_SHUTDOWN_GRACE
              value: 40s
          ports:
            - {name: http, containerPort: 7942}
            - {name: cluster, containerPort: 7943}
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
            # Time for a new node to get its shards, before an update stops the next one. With parallel pods,
            # Kubernetes ignores minReadySeconds before version 1.34.
            initialDelaySeconds: 20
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
  # A cache of 10 GiB for the bucket, and the only copy of local topics.
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}
