# Storage that all pods share: runs with their results, and prepared datasets. Replace `shared` by a storage class to which many
# nodes can write at once, with POSIX semantics (atomic rename, O_EXCL).
# `home` must hold what `harness plan --profile imagenet --gpus N` predicts as needed at once.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: home
  namespace: byol
spec:
  storageClassName: shared
  accessModes: [ReadWriteMany]
  resources:
    requests:
      storage: 1Ti
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data
  namespace: byol
spec:
  storageClassName: shared
  accessModes: [ReadWriteMany]
  resources:
    requests:
      storage: 1Ti
