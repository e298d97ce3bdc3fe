#!/usr/bin/env bash
# Stand in for nvidia-smi: print the name of each GPU, whatever the question.
for _ in $(seq "$MOCK_GPU_COUNT"); do
  echo "$MOCK_GPU_NAME"
done
