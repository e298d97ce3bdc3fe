# The machines for which costs can be estimated: `harness plan --gpu h100`, or `machine: a100` in a profile.
#
# reported: the names that torch reports for the device. If the record of a finished run contains one of these names,
# `harness plan` uses the run's measured speed for this machine.
# memory_gb, memory_tb_s (bandwidth), peak_tflops: from the manufacturer's data sheet, without sparsity. A CPU core is
# assumed to have 3 GHz and two fused multiply-add units of eight lanes (AVX2).
# fp16 is listed only for GPUs that have tensor cores but no bfloat16. The peaks of GeForce cards assume float32
# accumulation, which torch uses.
# The entries from t4 on agree with published copies of the data sheets; their names were not checked on a device.
# harness/planning/machines.py predicts speeds from these figures, until runs have measured them.
machines:
  cpu:  {device: CPU core, reported: [cpu], peak_tflops: {float32: 0.096}}
  v100:
    device: V100
    reported: [Tesla V100-SXM2-16GB, Tesla V100-SXM2-32GB, Tesla V100-SXM3-32GB]
    memory_gb: 32
    memory_tb_s: 0.9
    peak_tflops: {float32: 15.7, fp16: 125}
  a10:
    device: A10
    reported: [NVIDIA A10]
    memory_gb: 24
    memory_tb_s: 0.6
    peak_tflops: {float32: 31.2, tf32: 62.5, bf16: 125}
  a100:
    device: A100
    reported: [NVIDIA A100-SXM4-80GB, NVIDIA A100 80GB PCIe]
    memory_gb: 80
    memory_tb_s: 2.04
    peak_tflops: {float32: 19.5, tf32: 156, bf16: 312}
  a100-40gb:
    device: A100 40GB
    reported: [NVIDIA A100-SXM4-40GB, A100-SXM4-40GB, NVIDIA A100-PCIE-40GB]
    memory_gb: 40
    memory_tb_s: 1.555
    peak_tflops: {float32: 19.5, tf32: 156, bf16: 312}
  l4:
    device: L4
    reported: [NVIDIA L4]
    memory_gb: 24
    memory_tb_s: 0.3
    peak_tflops: {float32: 30.3, tf32: 60, bf16: 121}
  l40s:
    device: L40S
    reported: [NVIDIA L40S]
    memory_gb: 48
    memory_tb_s: 0.864
    peak_tflops: {float32: 91.6, tf32: 183, bf16: 362}
  h100:
    device: H100
    reported: [NVIDIA H100 80GB HBM3]
    memory_gb: 80
    memory_tb_s: 3.35
    peak_tflops: {float32: 67, tf32: 494.5, bf16: 989.5}
  h200:
    device: H200
    reported: [NVIDIA H200]
    memory_gb: 141
    memory_tb_s: 4.8
    peak_tflops: {float32: 67, tf32: 494.5, bf16: 989.5}
  t4:
    device: T4
    reported: [Tesla T4]
    memory_gb: 16
    memory_tb_s: 0.32
    peak_tflops: {float32: 8.1, fp16: 65}
  rtx3090:
    device: RTX 3090
    reported: [NVIDIA GeForce RTX 3090]
    memory_gb: 24
    memory_tb_s: 0.936
    peak_tflops: {float32: 35.6, tf32: 35.6, bf16: 71}
  rtx4090:
    device: RTX 4090
    reported: [NVIDIA GeForce RTX 4090]
    memory_gb: 24
    memory_tb_s: 1.008
    peak_tflops: {float32: 82.6, tf32: 82.6, bf16: 165.2}
  rtx5090:
    device: RTX 5090
    reported: [NVIDIA GeForce RTX 5090]
    memory_gb: 32
    memory_tb_s: 1.792
    peak_tflops: {float32: 104.8, tf32: 104.8, bf16: 209.5}
  a6000:
    device: RTX A6000
    reported: [NVIDIA RTX A6000]
    memory_gb: 48
    memory_tb_s: 0.768
    peak_tflops: {float32: 38.7, tf32: 77.4, bf16: 154.8}
  h100-pcie:
    device: H100 PCIe
    reported: [NVIDIA H100 PCIe]
    memory_gb: 80
    memory_tb_s: 2.0
    peak_tflops: {float32: 51, tf32: 378, bf16: 756}
  h100-nvl:
    device: H100 NVL
    reported: [NVIDIA H100 NVL]
    memory_gb: 94
    memory_tb_s: 3.9
    peak_tflops: {float32: 60, tf32: 417.5, bf16: 835.5}
  gh200:
    device: GH200
    reported: [NVIDIA GH200 480GB, NVIDIA GH200 120GB] # these names give the memory of the CPU
    memory_gb: 96
    memory_tb_s: 4.0
    peak_tflops: {float32: 67, tf32: 494.5, bf16: 989.5}
  b200:
    device: B200
    reported: [NVIDIA B200]
    memory_gb: 180
    memory_tb_s: 7.7
    peak_tflops: {float32: 75, tf32: 1125, bf16: 2250}
