# Prepare a dataset on the volume claim `data`, from the distributed files in /data/raw of that claim (docs/cluster.md).
apiVersion: batch/v1
kind: Job
metadata:
  name: prepare
  namespace: byol
spec:
  backoffLimit: 0
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      labels: {app: harness}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      restartPolicy: Never
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: prepare
          image: registry.example/byol-harness:0.3.0-cpu
          args: [harness, prepare, imagenet, --source, /data/raw/imagenet]
          envFrom:
            - configMapRef: {name: site}
          resources:
            requests: {cpu: "16", memory: 32Gi}
            limits: {cpu: "16", memory: 32Gi}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: home, mountPath: /harness}
            - {name: data, mountPath: /data}
      volumes:
        - name: home
          persistentVolumeClaim: {claimName: home}
        - name: data
          persistentVolumeClaim: {claimName: data}
