"""Hold what torch prints on a rank whose collective times out; end_to_end/test_mock_gpus.py provokes the real thing."""

OUTPUT_AFTER_TIMEOUT = """\
[rank1]:[ProcessGroupNCCL.cpp] [Rank 1] Watchdog caught collective operation timeout: WorkNCCL(OpType=ALLREDUCE)
terminate called after throwing an instance of 'c10::DistBackendError'
Fatal Python error: Aborted
"""
