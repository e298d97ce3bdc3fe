# A SLURM cluster. In a copy, fill in the folders that all nodes share, and what a job asks for; ${NAME} is an environment variable.
home: /shared/${USER}/byol  # runs and results: tens of GB, on a file system that every node mounts at this path
data: /shared/datasets/byol  # datasets written by `harness prepare`, shared by all users
scratch: /tmp  # on each node's own disk; datasets are copied to a private folder in it before they are read
sbatch: --nodes=1 --gpus-per-node=8 --cpus-per-gpu=12 --mem-per-gpu=48G --time=24:00:00  # add --account=... --partition=...
# launcher: apptainer exec --nv --bind /shared /shared/byol.sif  # stands before every program of a job
# tracking_uri: https://mlflow.cluster.example  # default: a file in home
