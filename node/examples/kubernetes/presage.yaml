# Three PoPs in one Kubernetes cluster. deploy.sh creates their tokens, and applies this file.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: presage
spec:
  replicas: 3
  serviceName: presage-peers
  # A PoP is ready only after it has reached another one, so they cannot start in turn.
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app: presage }
  template:
    metadata:
      labels: { app: presage }
    spec:
      # Kubernetes would set variables such as PRESAGE_PORT, which Presage refuses as unknown settings.
      enableServiceLinks: false
      automountServiceAccountToken: false
      # At least http.grace plus 30 seconds, and the pause of preStop.
      terminationGracePeriodSeconds: 65
      securityContext:
        runAsNonRoot: true
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app: presage }
      # Only this container sees the tokens. After the first start, it changes nothing, unless
      # `presage keys replace` or `recover` has made a new token.
      initContainers:
        - name: join
          image: &image registry.example.net/presage:0.10.0
          command: [sh, -ec, 'presage join - --force < "/tokens/$NAME"']
          env:
            - name: NAME
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
          securityContext: &unprivileged
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/presage }
            - { name: tokens, mountPath: /tokens, readOnly: true }
      containers:
        - name: presage
          image: *image
          command: [presage, start, --config, presage.toml]
          env:
            # The Service distributes the clients, because the addresses of pods change.
            - { name: PRESAGE_DNS_LISTEN, value: "off" }
            - { name: PRESAGE_STORAGE_BUDGET, value: 16GiB }
          ports:
            - { name: http, containerPort: 8080 }
            - { name: p2p, containerPort: 7400 }
            - { name: transfer, containerPort: 7401 }
          # Allows an hour for the migration of a large data directory.
          startupProbe:
            httpGet: { path: /.well-known/presage/health/healthz, port: http }
            periodSeconds: 2
            failureThreshold: 1800
          livenessProbe:
            httpGet: { path: /.well-known/presage/health/healthz, port: http }
            timeoutSeconds: 5
          readinessProbe:
            httpGet: { path: /.well-known/presage/health/readyz, port: http }
            periodSeconds: 5
            timeoutSeconds: 5
          # Keeps serving until the Service has removed the pod.
          lifecycle:
            preStop:
              exec: { command: [sleep, "5"] }
          resources:
            requests: { cpu: 500m, memory: 1Gi }
            limits: { memory: 2Gi }
          securityContext: *unprivileged
          volumeMounts:
            - { name: data, mountPath: /var/lib/presage }
      volumes:
        - name: tokens
          secret: { secretName: presage-tokens }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 20Gi }
---
apiVersion: v1
kind: Service
metadata:
  name: presage-peers
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: presage }
  ports:
    - { name: p2p, port: 7400 }
    - { name: transfer, port: 7401 }
---
apiVersion: v1
kind: Service
metadata:
  name: presage
spec:
  type: LoadBalancer
  # Keeps the addresses of clients.
  externalTrafficPolicy: Local
  selector: { app: presage }
  ports:
    - { name: http, port: 80, targetPort: http }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: presage
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: presage }
