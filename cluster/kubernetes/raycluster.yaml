# A permanent Ray cluster for interactive work (docs/cluster.md). It occupies its GPUs until it is deleted. The cluster is
# specified as in rayjob.yaml.
apiVersion: ray.io/v1
kind: RayCluster
metadata:
  name: byol
  namespace: byol
spec:
  rayVersion: 2.60.0
  headGroupSpec:
    rayStartParams:
      num-cpus: "0" # the head executes the sweep's driver, but no runs
      num-gpus: "0"
      dashboard-host: 0.0.0.0
      object-store-memory: "200000000" # small, because runs exchange data through files, not through Ray
    template:
      metadata:
        labels: {app: harness}
      spec:
        automountServiceAccountToken: false
        enableServiceLinks: false
        terminationGracePeriodSeconds: 90
        securityContext: &person
          runAsNonRoot: true
          runAsUser: 10001
          runAsGroup: 10001
          fsGroup: 10001
          fsGroupChangePolicy: OnRootMismatch
          seccompProfile: {type: RuntimeDefault}
        containers:
          - name: ray-head
            image: registry.example/byol-harness:0.3.0-cpu
            envFrom: &site
              - configMapRef: {name: site}
              - secretRef: {name: account} # MLFLOW_TRACKING_USERNAME, MLFLOW_TRACKING_PASSWORD
            ports:
              - {name: gcs, containerPort: 6379}
              - {name: dashboard, containerPort: 8265}
              - {name: client, containerPort: 10001}
            # Before the pod stops, let sweeps save their runs and end.
            lifecycle:
              preStop:
                exec:
                  command: [python, /opt/harness/cluster/docker/stop_jobs.py, "http://127.0.0.1:8265"]
            resources:
              requests: {cpu: "4", memory: 16Gi}
              limits: {cpu: "4", memory: 16Gi}
            securityContext: &confined
              allowPrivilegeEscalation: false
              capabilities: {drop: [ALL]}
            volumeMounts:
              - {name: home, mountPath: /harness}
              - {name: home, mountPath: /opt/harness/tables/built, subPath: tables} # keeps the tables when the pod is gone
              - {name: data, mountPath: /data}
              - {name: shm, mountPath: /dev/shm}
        volumes:
          - name: home
            persistentVolumeClaim: {claimName: home}
          - name: data
            persistentVolumeClaim: {claimName: data}
          - name: shm
            emptyDir: {medium: Memory, sizeLimit: 1Gi}
  workerGroupSpecs:
    # A fixed number of pods, one for each node to use. Ray's autoscaler would never add a node, because the harness only
    # starts runs for which there is room.
    - groupName: gpu
      replicas: 4
      minReplicas: 4
      maxReplicas: 4
      rayStartParams:
        object-store-memory: "200000000"
      template:
        metadata:
          labels: {app: harness}
        spec:
          automountServiceAccountToken: false
          enableServiceLinks: false
          terminationGracePeriodSeconds: 90
          securityContext: *person
          tolerations:
            - {key: nvidia.com/gpu, operator: Exists, effect: NoSchedule}
          containers:
            - name: ray-worker
              image: registry.example/byol-harness:0.3.0-cuda
              envFrom: *site
              # When the cluster is deleted, its runs get time to save their progress.
              lifecycle:
                preStop:
                  exec:
                    command: [sleep, "40"]
              resources:
                requests: {cpu: "96", memory: 480Gi, nvidia.com/gpu: "8"}
                limits: {cpu: "96", memory: 480Gi, nvidia.com/gpu: "8"}
              securityContext: *confined
              volumeMounts:
                - {name: home, mountPath: /harness}
                - {name: data, mountPath: /data}
                - {name: scratch, mountPath: /scratch}
                - {name: shm, mountPath: /dev/shm}
          volumes:
            - name: home
              persistentVolumeClaim: {claimName: home}
            - name: data
              persistentVolumeClaim: {claimName: data}
            - name: scratch # on the node's own disk
              emptyDir: {sizeLimit: 500Gi}
            - name: shm # used by NCCL between the GPUs of a node
              emptyDir: {medium: Memory, sizeLimit: 32Gi}
