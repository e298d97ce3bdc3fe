#!/usr/bin/env bash
# Wait until EC2 announces that it takes this spot machine back, which it does two minutes in advance. Then tell Ray to
# drain this node, so that its runs save their progress. Ray itself does not watch for the announcement.
# Usage: RAY_ADDRESS=HEAD:6379 spot_notice.sh PATH_OF_RAY [SECONDS_BETWEEN_REQUESTS]
set -u
ray=$1
service=${AWS_EC2_METADATA_SERVICE_ENDPOINT:-http://169.254.169.254}

ask() {
  curl --silent --fail --max-time 5 --noproxy '*' "$@"
}

until token=$(ask -X PUT -H 'X-aws-ec2-metadata-token-ttl-seconds: 60' "$service/latest/api/token") &&
  notice=$(ask -H "X-aws-ec2-metadata-token: $token" "$service/latest/meta-data/spot/instance-action") &&
  "$ray" drain-node --reason DRAIN_NODE_REASON_PREEMPTION --reason-message "$notice"; do
  sleep "${2:-5}"
done
