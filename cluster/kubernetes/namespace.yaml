# Prerequisites of rayjob.yaml; apply this file once. Replace `shared` with a ReadWriteMany storage class
# with POSIX semantics (atomic rename, O_EXCL).
apiVersion: v1
kind: Namespace
metadata:
  name: byol
  labels: {pod-security.kubernetes.io/enforce: restricted}
---
apiVersion: v1
kind: ConfigMap # environment variables of the Ray pods
metadata: {name: site, namespace: byol}
data:
  HARNESS_SCRATCH: /scratch
  HARNESS_DEVICES: "8" # GPUs per pretraining run
  RAY_USAGE_STATS_ENABLED: "0"
  RAY_JOB_STOP_WAIT_TIME_S: "45" # time for a stopped job to checkpoint its runs; Ray's default is 3 seconds
---
apiVersion: v1
kind: PersistentVolumeClaim # runs, results and MLflow's database; `harness plan` predicts the size
metadata: {name: home, namespace: byol}
spec:
  storageClassName: shared
  accessModes: [ReadWriteMany]
  resources: {requests: {storage: 1Ti}}
---
apiVersion: v1
kind: PersistentVolumeClaim # the ImageNet files in raw/imagenet, and the output of `harness prepare`
metadata: {name: data, namespace: byol}
spec:
  storageClassName: shared
  accessModes: [ReadWriteMany]
  resources: {requests: {storage: 1Ti}}
---
# The ports of torch.distributed have no authentication, so the cluster's network plugin must enforce this policy.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: ray, namespace: byol}
spec:
  podSelector: {}
  policyTypes: [Ingress]
  ingress:
    - from: # Ray's nodes connect to each other on random ports
        - podSelector: {matchLabels: {app: harness}}
    - from: # KubeRay's operator asks the dashboard for the state of a job
        - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: kuberay-system}}
      ports: [{port: 8265}]
