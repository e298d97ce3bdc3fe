# Your own machines, on which cluster/ray/onprem.yaml has started Ray.
home: /shared/byol  # runs and results, on a file system that every machine mounts at this path
data: /shared/datasets/byol
scratch: /scratch/byol  # on each machine's local disk; create this folder first
# tracking_uri: http://mlflow.cluster.example:5000  # set MLFLOW_TRACKING_USERNAME and MLFLOW_TRACKING_PASSWORD in the environment
ray_address: auto  # finds Ray on this machine, so run all commands on the head node
