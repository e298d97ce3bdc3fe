# Storage, PostgreSQL, MLflow and network rules: `kubectl apply -k cluster/kubernetes` (docs/cluster.md). Ray is
# started separately, as a permanent cluster (raycluster.yaml) or as a job with its own cluster (rayjob.yaml).
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - namespace.yaml
  - site.yaml
  - storage.yaml
  - postgresql.yaml
  - mlflow.yaml
  - network.yaml
