"""Runs a command as the job `backup`. The README shows how to generate `once_per_period`."""

import subprocess
import sys

import once_per_period

import folkmoot

with folkmoot.connect() as session:
    jobs = once_per_period.Client(session, "/once")
    with jobs.acquire(name="backup") as run:
        print(f"period {run.reply['period']}, attempt {run.reply['attempt']}", flush=True)
        with subprocess.Popen(sys.argv[1:]) as job:
            while job.poll() is None:
                if run.wait_jeopardy(0.1):
                    job.kill()
        run.release(outcome={"ok": job.returncode == 0})

    status = jobs.status(name="backup")
    if status and status["done"]:
        print("done")
