# Runs one table on a Ray cluster that KubeRay removes at the end. Apply namespace.yaml first, and fill in the command
# (entrypoint), the image and the number of nodes (replicas). If the cluster dies, a new one resumes from the checkpoints.
# Pin the image by digest (NAME@sha256:...), or a retry may pull different code and apply --redo-changed to finished runs.
apiVersion: ray.io/v1
kind: RayJob
metadata: {name: table5b, namespace: byol}
spec:
  # Without the quotes, KubeRay would run the second command in the submitter's pod. Prepared data is left as it is.
  entrypoint: bash -c "harness prepare imagenet --source /data/raw/imagenet && exec harness run table5b --profile imagenet"
  backoffLimit: 5
  shutdownAfterJobFinishes: true
  ttlSecondsAfterFinished: 600
  submitterPodTemplate:
    metadata: &labels
      labels: {app: harness}
    spec:
      automountServiceAccountToken: false
      restartPolicy: Never
      securityContext: &user
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: ray-job-submitter
          image: &image registry.example/byol-harness
          env: &no_gpus # NVIDIA's runtime would show all GPUs of the node to a pod that asks for none
            - {name: NVIDIA_VISIBLE_DEVICES, value: void}
          resources:
            limits: {cpu: "1", memory: 2Gi}
          securityContext: &confined
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
  rayClusterSpec:
    rayVersion: 2.61.0
    authOptions: {mode: token} # KubeRay gives all pods the same token, without which Ray does not start
    headGroupSpec:
      rayStartParams:
        num-cpus: "0" # the head runs the driver only, and does no training
        num-gpus: "0"
        dashboard-host: 0.0.0.0
        object-store-memory: "200000000" # small, because runs exchange data through files
      template:
        metadata: *labels
        spec:
          automountServiceAccountToken: false
          terminationGracePeriodSeconds: 90
          securityContext: *user
          initContainers: # the kubelet would create the subPath below as root, and no table could be written
            - name: create-tables-folder
              image: *image
              command: [mkdir, --parents, /harness/tables]
              env: *no_gpus
              securityContext: *confined
              volumeMounts: [{name: home, mountPath: /harness}]
          containers:
            - name: ray-head
              image: *image
              env: *no_gpus
              envFrom: [{configMapRef: {name: site}}]
              lifecycle: # before the pod stops, let the command checkpoint its runs and exit
                preStop: {exec: {command: [python, /opt/harness/cluster/docker/stop_jobs.py, "http://127.0.0.1:8265"]}}
              resources:
                limits: {cpu: "16", memory: 32Gi} # to prepare the data
              securityContext: *confined
              volumeMounts:
                - {name: home, mountPath: /harness}
                - {name: home, mountPath: /opt/harness/tables/built, subPath: tables} # so that the tables outlive the pod
                - {name: data, mountPath: /data}
                - {name: shm, mountPath: /dev/shm}
          volumes:
            - {name: home, persistentVolumeClaim: {claimName: home}}
            - {name: data, persistentVolumeClaim: {claimName: data}}
            - {name: shm, emptyDir: {medium: Memory, sizeLimit: 1Gi}}
    workerGroupSpecs:
      - groupName: gpu
        replicas: 4 # no autoscaling, because the harness only starts runs that fit on the existing nodes
        minReplicas: 4
        maxReplicas: 4
        rayStartParams: {object-store-memory: "200000000"}
        template:
          metadata: *labels
          spec:
            automountServiceAccountToken: false
            terminationGracePeriodSeconds: 90
            securityContext: *user
            tolerations: [{key: nvidia.com/gpu, operator: Exists, effect: NoSchedule}]
            containers:
              - name: ray-worker
                image: *image
                envFrom: [{configMapRef: {name: site}}]
                lifecycle: # when the cluster is deleted, its runs get time to save their progress
                  preStop: {exec: {command: [sleep, "40"]}}
                resources:
                  limits: {cpu: "88", memory: 480Gi, nvidia.com/gpu: "8"} # Kubernetes keeps some of a node's 96 CPUs
                securityContext: *confined
                volumeMounts:
                  - {name: home, mountPath: /harness}
                  - {name: data, mountPath: /data}
                  - {name: scratch, mountPath: /scratch}
                  - {name: shm, mountPath: /dev/shm}
            volumes:
              - {name: home, persistentVolumeClaim: {claimName: home}}
              - {name: data, persistentVolumeClaim: {claimName: data}}
              - {name: scratch, emptyDir: {sizeLimit: 500Gi}} # on the node's local disk
              - {name: shm, emptyDir: {medium: Memory, sizeLimit: 32Gi}} # for NCCL between the GPUs of a node
