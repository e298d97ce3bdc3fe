#!/usr/bin/env bash
# Run any command on a Ray cluster made of this job's nodes. `--submit` uses this script; you can also submit it directly:
#   sbatch --nodes=2 --gpus-per-node=8 --cpus-per-gpu=12 cluster/slurm/job.sbatch make table5b PROFILE=imagenet
# Inside your own job, `job.sbatch --attach COMMAND` does the same, but never requeues the job.
# The script requests no resources itself, because SLURM rejects conflicting options such as --mem and --mem-per-gpu.
#SBATCH --job-name=byol
#SBATCH --signal=B:TERM@120
#SBATCH --requeue
#SBATCH --no-kill
#SBATCH --open-mode=append
set -euo pipefail
# One job of an array has the id of the whole array, so SLURM's commands must get the form ARRAY_INDEX.
job=$SLURM_JOB_ID
[ -z "${SLURM_ARRAY_JOB_ID:-}" ] || job=${SLURM_ARRAY_JOB_ID}_$SLURM_ARRAY_TASK_ID

export HARNESS_IS_ATTACHED=''
if [ "${1:-}" = --attach ]; then HARNESS_IS_ATTACHED=yes && shift; fi
# `--submit` passes this for a job with 0 GPUs, because SLURM would remove the variable from the job's environment.
if [ "${1:-}" = --cpus-only ]; then export CUDA_VISIBLE_DEVICES='' && shift; fi

say() { printf 'slurm: %s\n' "$*" >&2; } # stdout is the command's
fail() { say "$*" && exit 2; }
is_alive() { kill -0 "$1" 2>/dev/null; }
answers() { timeout 10 bash -c ": <>/dev/tcp/$1/$2" 2>/dev/null; } # a firewall may drop the packets

# Print the network interface that the site has chosen for Ray, if any. The command reports any mistake in the site file.
read_interface() {
  local program='from harness.planning.site import read_site; print(read_site().interface or "")'
  if [ -z "${HARNESS_SITE:-}" ]; then
    echo "${HARNESS_INTERFACE:-}"
  else
    "${launcher[@]}" python3 -P -c "$program" 2>/dev/null || true
  fi
}

# Print the address at which Ray's head listens on this node.
find_address() {
  local name address interface
  if [ "$SLURM_NNODES" = 1 ]; then
    address=127.0.0.1 # whoever reaches Ray's ports can end the job
  elif interface=$(read_interface) && [ -n "$interface" ]; then
    address=$(PATH=$PATH:/usr/sbin:/sbin ip -4 -oneline address show dev "$interface" | awk -F '[ /]+' 'NR == 1 {print $4}')
    [ -n "$address" ] || fail "$SLURMD_NODENAME has no IPv4 address on $interface; set \`interface\` in the site file to one of: $(cd /sys/class/net && echo *)"
  else
    name=$(sinfo --noheader --nodes="$SLURMD_NODENAME" --format=%o | sed -n 1p)
    address=$(getent ahostsv4 "$name" | awk 'NR == 1 {print $1}')
    case $address in
      '' | 127.0.1.*) address=$(hostname -I | awk '{print $1}') ;; # Debian maps the local host name to such a loopback address
    esac
    [ -n "$address" ] || fail "$SLURMD_NODENAME has no IPv4 address"
  fi
  echo "$address"
}

# Create and print a private folder, in the site's temporary folder if the paths of Ray's sockets fit there.
# Arguments: the beginning of its name, and the launcher, whose container may lack the site's folder.
make_temporary_folder() {
  local parent template longest=39 # a socket's path may have 107 bytes, and Ray adds up to 68
  for parent in "${RAY_TMPDIR:-}" "${TMPDIR:-}" "${SLURM_TMPDIR:-}"; do
    template=$parent/$1-$SLURM_JOB_ID-XXXX
    if [[ $parent = /* ]] && [ ${#template} -le $longest ] && "${@:2}" test -w "$parent" </dev/null; then
      mktemp -d "$template" && return
    fi
  done
  mktemp -d "/tmp/$1-$SLURM_JOB_ID-XXXX"
}

# Succeed if SLURM does not manage the GPUs of this node, and either the user has named some or the job has the node to itself.
# shellcheck disable=SC2317,SC2329  # srun calls it
may_use_unmanaged_gpus() {
  local node cores
  node=$(scontrol show node "$SLURMD_NODENAME") || return 1
  if grep -q 'Gres=[^ ]*gpu' <<<"$node"; then return 1; fi
  if [ -n "${CUDA_VISIBLE_DEVICES:-}" ]; then return 0; fi
  cores=$(grep -oE 'CPU(Efctv|Tot)=[0-9]+' <<<"$node" | sed -n '1s/.*=//p') # the first excludes cores that are reserved for the system
  [ "${SLURM_CPUS_ON_NODE:?}" -ge "$cores" ] || return 1
  [ "$(squeue --all --noheader --nodelist="$SLURMD_NODENAME" --states=running,suspended | wc -l)" = 1 ] # a partition may oversubscribe cores
}

# Run Ray on one node until SIGUSR1 or SIGTERM, leaving other Ray instances alone. Arguments: the head's name, and the launcher.
# shellcheck disable=SC2317,SC2329  # srun calls it
run_ray() {
  local head=$1 host=${RAY_ADDRESS%:*} port=${RAY_ADDRESS##*:} stopping='' role=(--address="$RAY_ADDRESS")
  trap 'stopping=yes' TERM USR1
  folder=$(make_temporary_folder ray "${@:2}")
  trap 'rm -rf "$folder"' EXIT
  # Ray gives its agent only 15 s to start, which cold shared storage can exceed.
  local attempts=5
  if [ "$SLURMD_NODENAME" = "$head" ]; then
    role=(--head --port="$port" --node-ip-address="$host" --include-dashboard=false)
    attempts=3
    ln -s "$folder/ray/ray_current_cluster" "$HARNESS_ADDRESS_FILE" # Ray writes its address there once it has started
  fi
  local resources=(--num-cpus="$SLURM_CPUS_ON_NODE")
  if [ -n "${SLURM_GPUS_ON_NODE:-}" ] || ! may_use_unmanaged_gpus; then # otherwise Ray counts the GPUs
    resources+=(--num-gpus="${SLURM_GPUS_ON_NODE:-0}")
  fi
  for attempt in $(seq "$attempts"); do
    local tries=0
    until [ "$SLURMD_NODENAME" = "$head" ] || [ -n "$stopping" ] || answers "$host" "$port"; do
      # The head was listening when this step began.
      if [ $((++tries)) = 30 ]; then say "$SLURMD_NODENAME cannot connect to Ray at $RAY_ADDRESS" && return; fi
      sleep 1
    done
    [ -z "$stopping" ] || return 0
    # No large objects pass through Ray, whose default is to reserve a third of the memory. Port 0 means any free port.
    "${@:2}" ray start "${role[@]}" --block --temp-dir="$folder/ray" --node-name="$SLURMD_NODENAME" \
      "${resources[@]}" --object-store-memory=200000000 \
      --dashboard-agent-listen-port=0 --min-worker-port=0 --max-worker-port=0 >"$folder/log" 2>&1 &
    [ -n "$stopping" ] || wait $!
    if [ -n "$stopping" ]; then
      kill -TERM $! 2>/dev/null
      for _ in {1..20}; do is_alive $! && sleep 0.5; done
      disown $! 2>/dev/null && kill -KILL $! 2>/dev/null # without its head, Ray takes longer to exit than the 30 s that SLURM allows
      return 0
    fi
    kept=$(mktemp -d "$PWD/slurm-$SLURM_JOB_ID-ray-$SLURMD_NODENAME-XXXX") &&
      cp -R "$folder/log" "$folder/ray/session_latest/logs" "$kept" 2>/dev/null
    say "Ray exited on $SLURMD_NODENAME in attempt $attempt of $attempts; its logs are in $kept, and end with:"
    grep -sho 'Check failed.*' "$folder"/ray/session_latest/logs/raylet.{out,err} | head -n 1
    grep -vE '^(  File|    )' "$folder/log" | tail -n 20 # without the frames of a traceback
    # a running command cannot move to a new head
    if [ "$SLURMD_NODENAME" = "$head" ] && grep -q 'Ray runtime started' "$folder/log"; then return; fi
  done
}

# Count the job's GPUs on each node, including those that --exclusive has allocated without a request.
count_gpus() {
  local nodes gres node count
  while read -r nodes gres; do
    count=$(grep -oE 'gpu[^(,]*:[0-9]+\(' <<<"$gres" | awk -F: '{sum += $NF} END {print sum + 0}') # one entry for each model
    for node in $(scontrol show hostnames "$nodes"); do gpus[$node]=$count; done
  done < <(scontrol --details show job "$job" | sed -nE 's/^ *Nodes=([^ ]+) .*GRES=/\1 /p')
}

# Become a job step that runs a command on the node $1, with all the resources that the job has there.
exec_on() {
  local srun=(srun --nodelist="$1" --nodes=1 --ntasks=1 --ntasks-per-node=1 --whole --overlap --mem=0 --cpu-bind=none --export=ALL --quiet)
  local request=${SLURM_GPUS:-} count=${gpus[$1]:-0}
  unset SLURM_GPUS
  if [ "$count" != 0 ]; then # the step would ask for the GPUs of the whole job, or of only one task
    request=${request%"${request##*:}"}$count # keep the TYPE: of --gpus=TYPE:N
    # SLURM 22.05 may reject --gpus-per-node at once, and SLURM 24.11 may never start a step with --gpus.
    if "${srun[@]}" --gpus-per-node="$request" true 2>/dev/null; then srun+=(--gpus-per-node="$request"); else srun+=(--gpus="$request"); fi
  fi
  exec "${srun[@]}" "${@:2}"
}

# Keep the waiting jobs of this array off this node, which is now free and would otherwise get one after another.
exclude_node() {
  local excluded nodes
  nodes=$(sinfo --noheader --Node --partition="${SLURM_JOB_PARTITION:-}" --format=%N | wc -l)
  excluded=$(squeue --noheader --jobs="$SLURM_ARRAY_JOB_ID" --format=%x | grep -v '^(null)$' | xargs -rn1 scontrol show hostnames)
  excluded=$(xargs -n1 <<<"$excluded $SLURMD_NODENAME" | sort -u)
  if [ "$(wc -l <<<"$excluded")" -gt $((nodes / 2)) ]; then # broken runs would exclude every node, and wait for ever
    say "$SLURMD_NODENAME is not excluded, because the array must keep half of the partition; if runs fail everywhere, read their logs"
    return
  fi
  excluded=$(paste -sd, <<<"$excluded")
  say "the waiting jobs of this array now avoid $excluded"
  scontrol update JobId="$SLURM_ARRAY_JOB_ID" ExcNodeList="$excluded" &>/dev/null # reports an error for each running job
}

start_ray_on() {
  exec_on "$1" "${on_node[@]}" >&2 &
  steps[$1]=$!
}

# Wait for the head's address, and then start the other nodes. Fail if the head ends or hangs, or if the job must stop.
start_other_nodes() {
  local node address
  until address=$(cat "$HARNESS_ADDRESS_FILE" 2>/dev/null) && [ -n "$address" ]; do
    if ! is_alive "$head_step" || [ -e "$HARNESS_REQUEUE_FILE" ]; then return 143; fi
    if [ "$SECONDS" -gt 1800 ]; then say "Ray did not start on $SLURMD_NODENAME within 30 minutes" && return 1; fi
    sleep 0.2
  done
  RAY_ADDRESS=$address
  has_head_started=yes
  for node in "${job_nodes[@]}"; do [ "$node" = "$SLURMD_NODENAME" ] || start_ray_on "$node"; done
}

# Create a file for each node that will not join Ray, because its step has ended or SLURM reports it as down.
note_lost_nodes() {
  local node
  for node in "${!steps[@]}"; do is_alive "${steps[$node]}" || touch "$folder/lost/$node"; done
  for node in $(sinfo --noheader --Node --nodes="$SLURM_JOB_NODELIST" --states=down --format=%N); do touch "$folder/lost/$node"; done
}

# Run a command, and send it SIGTERM if the job must stop or Ray has exited. Only the command can tell its runs to checkpoint.
supervise() {
  "${launcher[@]}" "$@" <&0 & # bash would give it no input, but it may ask for a confirmation
  local pid=$!
  while is_alive $pid && is_alive "$head_step" && [ ! -e "$HARNESS_REQUEUE_FILE" ]; do
    # do not wait for the end, because the job may be killed without warning
    if [ -e "$HARNESS_PROGRESS_FILE" ] && [ -e "$wasted_file" ]; then rm -f "$wasted_file"; fi
    if [ -d "$folder/lost" ] && [ $((SECONDS % 10)) = 9 ]; then note_lost_nodes; fi
    sleep 0.5
  done
  kill -TERM $pid 2>/dev/null
  while is_alive $pid && is_alive "$head_step"; do sleep 0.5; done
  { # without Ray, nothing can be saved; hide bash's report of the kill, which looks like an error
    kill -KILL $pid
    wait $pid
  } 2>/dev/null
}

# Succeed if the head's GCS and raylet are listening. A command may notice their crash before the head's step does.
is_head_working() {
  is_alive "$head_step" && answers "${RAY_ADDRESS%:*}" "${RAY_ADDRESS##*:}" && grep -q "/ray-$SLURM_JOB_ID-.*/sockets/raylet" /proc/net/unix
}

is_preempted() { [[ $(squeue --noheader --jobs="$job" --Format=PreemptTime) = *[0-9]* ]]; }

# Print why this allocation ends. At sites with send_user_signal, a preemption sends the same signal as the time limit.
name_ending() {
  if [ -z "$is_signalled" ]; then
    echo node
  elif is_preempted; then
    echo preemption
  else
    echo time
  fi
}

# Count this allocation if it has made no progress. Fail, and say why, if another one would probably be wasted too.
deserves_requeue() {
  local endings
  [ ! -e "$HARNESS_PROGRESS_FILE" ] || return 0
  endings=$(cat "$wasted_file" 2>/dev/null; name_ending)
  rm -f "$wasted_file" # it may be a link that a download has brought
  if [ "$(grep -cx time <<<"$endings")" -ge 2 ]; then
    say "not requeued: 2 allocations in a row reached their time limit without a new checkpoint, finished run or prepared data;" \
      "look for a hang in this log, or submit the job with a longer --time"
  elif [ "$(grep -cx node <<<"$endings")" -ge 6 ]; then
    say "not requeued: 6 allocations in a row needed other nodes and made no progress; fix the errors in this log, and submit again"
  elif echo "$endings" >"$wasted_file"; then
    return 0
  else
    say "not requeued: this allocation made no progress, and $wasted_file cannot count it; submit from a writable folder"
  fi
  return 1
}

read -ra launcher <<<"env ${HARNESS_LAUNCHER:-}"
# Override the folders that a container image sets, which would take precedence over the job's variables and its site file.
launcher+=(/usr/bin/env HARNESS_ROOT="${HARNESS_ROOT:-}" HARNESS_HOME="${HARNESS_HOME:-}" HARNESS_DATA="${HARNESS_DATA:-}")
command -v harness >/dev/null || PATH=$PWD/.venv/bin:$PATH
[ $# -gt 0 ] || fail "no command given; add one after the script name, for example: make table5b PROFILE=imagenet"
if [ -z "${HARNESS_LAUNCHER:-}" ]; then
  command -v harness >/dev/null || fail "$PWD has no .venv; submit from the checkout, or activate the harness's environment"
  command -v "$1" >/dev/null || fail "$1: command not found; give the full command, for example: make table5b PROFILE=imagenet"
fi
say "job $job on $SLURM_JOB_NODELIST${SLURM_RESTART_COUNT:+, restart $SLURM_RESTART_COUNT}"
mapfile -t job_nodes < <(scontrol show hostnames "$SLURM_JOB_NODELIST")
export SLURM_NNODES=${#job_nodes[@]} # inside a step, it counts the step's nodes
# Ray gets all cores and GPUs of a node, however the job divides them among its tasks.
unset SLURM_{CPUS,GPUS,TRES}_PER_TASK SRUN_CPUS_PER_TASK SLURM_NTASKS_PER_{GPU,TRES} SLURM_{GPU,TRES}_BIND
ulimit -Sn "$(ulimit -Hn)" # Ray needs a connection for each process; srun passes the limit on
# The head chooses a free port. Another user could take a port that is known in advance, and the job would join that user's Ray.
RAY_ADDRESS=$(find_address):0 || exit
# Despite its name, this variable also works on Linux. Unless it is 0, Ray replaces 127.0.0.1 with the node's address.
export RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER=$((SLURM_NNODES > 1))
# Without a token, anyone who can reach Ray could execute code as this user. The token is never written to a file.
RAY_AUTH_TOKEN=$(od -An -N32 -tx1 /dev/urandom | tr -d ' \n')
folder=$(make_temporary_folder job "${launcher[@]}")
export RAY_ADDRESS RAY_AUTH_TOKEN RAY_AUTH_MODE=token RAY_USAGE_STATS_ENABLED=0 HARNESS_REQUEUE_FILE=$folder/requeue
export HARNESS_ADDRESS_FILE=$folder/address
export HARNESS_PROGRESS_FILE=$folder/progress # the command creates it when it first saves work
export RAY_prestart_worker_first_driver=0 # Ray would start an idle Python for each core of the first node
export PYTHONSAFEPATH=1 # no Python process in this job, including Ray's daemons, imports modules from the working directory
wasted_file=$PWD/slurm-$job.wasted # why each allocation since the last progress has ended
[ "${SLURM_RESTART_COUNT:-0}" != 0 ] || rm -f "$wasted_file" # SLURM reuses the ids of jobs
trap 'rm -rf "$folder"' EXIT
is_signalled=''
trap 'is_signalled=yes; : >>"$HARNESS_REQUEUE_FILE"' TERM INT
set +e # on preemption or `scancel`, SIGTERM also kills any subprocess that this script is waiting for

on_node=(bash -c "$(declare -f say is_alive answers make_temporary_folder may_use_unmanaged_gpus run_ray); run_ray \"\$@\"" node "$SLURMD_NODENAME" "${launcher[@]}")
[ -n "${CUDA_VISIBLE_DEVICES-unset}" ] || on_node=(env SLURM_GPUS_ON_NODE=0 "${on_node[@]}") # the user has chosen CPUs
declare -A steps gpus
count_gpus
has_head_started=''
start_ray_on "$SLURMD_NODENAME"
head_step=${steps[$SLURMD_NODENAME]}
mkdir "$folder/lost" # it exists while the job waits for its nodes
wait_for_nodes=(python3 -m harness.launch.slurm.wait_for_nodes "$folder/lost")
for node in "${job_nodes[@]}"; do wait_for_nodes+=("$node=${gpus[$node]:-0}"); done
start_other_nodes && supervise "${wait_for_nodes[@]}" >&2
code=$?
if [ "$code" = 0 ]; then
  rm -r "$folder/lost"
  supervise "$@"
  code=$?
elif [ "$code" = 75 ]; then # EX_TEMPFAIL: too few nodes have joined
  : >>"$HARNESS_REQUEUE_FILE"
fi
if [ "$code" != 0 ] && [ ! -e "$HARNESS_REQUEUE_FILE" ] && ! is_head_working; then
  code=1
  if is_preempted; then # SLURM has ended the steps, and would requeue the job once more after a requeue of ours
    say "preempted; unless SLURM requeues the job, submit the same command to resume from the last checkpoints"
  elif [ -n "$has_head_started" ]; then # otherwise the installation is broken, and another allocation would not help
    say "Ray's head on $SLURMD_NODENAME has stopped"
    : >>"$HARNESS_REQUEUE_FILE"
  fi
fi
if [ -e "$HARNESS_PROGRESS_FILE" ] || [ "$code" = 0 ]; then rm -f "$wasted_file"; fi

# srun passes the signal on, and would log SIGTERM as an error. srun may wait for ever for the task of a lost node, so the wait is limited.
for _ in {1..15}; do
  [ -n "$(jobs -pr)" ] || break
  jobs -pr | xargs -r kill -USR1 2>/dev/null
  sleep 1
done

if [ -n "$HARNESS_IS_ATTACHED" ]; then
  jobs -pr | xargs -r kill -KILL 2>/dev/null # the job goes on, so SLURM would not end these steps
  [ "$code" = 0 ] || [ ! -e "$HARNESS_REQUEUE_FILE" ] || say "stopped; repeat the command to resume from the last checkpoints"
  exit "$code"
fi

[ "$code" != 0 ] || exit 0
is_node_faulty=$(cat "$HARNESS_REQUEUE_FILE" 2>/dev/null)
if [ ! -e "$HARNESS_REQUEUE_FILE" ]; then
  say "failed with exit code $code"
elif [ "$(squeue --noheader --jobs="$job" --format=%T)" != RUNNING ]; then # cancelled and preempted jobs are COMPLETING
  say "cancelled or preempted; submit the same command to resume from the last checkpoints"
  code=143 # the exit code for SIGTERM, even if the command had to be killed after Ray exited
elif deserves_requeue; then
  say "requeueing the job"
  rm -rf "$folder"
  trap '' TERM # requeueing ends this job with SIGTERM
  scontrol requeue "$job" || say "could not requeue the job; submit the same command to resume"
fi
[ -z "$is_node_faulty" ] || exclude_node
exit "$code"
