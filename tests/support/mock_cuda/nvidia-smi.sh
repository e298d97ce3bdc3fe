#!/usr/bin/env bash
# Mock nvidia-smi: print the name of each GPU, whatever the arguments.
for _ in $(seq "$MOCK_GPU_COUNT"); do
  echo "$MOCK_GPU_NAME"
done
