"""Stop all jobs of a Ray cluster and wait until they have ended.

The only argument is the address of the Ray dashboard. The head pod runs this script before it stops, so that sweeps
can checkpoint their runs. Stopping a job a second time ends its sweep immediately.
"""

import sys
import time

from ray.job_submission import JobSubmissionClient

client = JobSubmissionClient(sys.argv[1])
jobs = [job.submission_id for job in client.list_jobs() if job.submission_id and not job.status.is_terminal()]
for job in jobs:
    client.stop_job(job)
while not all(client.get_job_status(job).is_terminal() for job in jobs):
    time.sleep(1)
