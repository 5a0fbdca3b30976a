"""Times config writes that arrive one at a time."""

import json
import os
import subprocess

from .cluster import Nodes

OPTIONS = (
    "--threads 1 --duration 3 --clients 6 --services 1 --providers 1 --consumers 0 --change-rate 0"
    " --configs 20 --config-bytes 5000 --config-listeners 1 --config-write-rate 20"
)


def notification_ms(generator: str, cluster: Nodes) -> float:
    """The median time from a write until the listener of its entry is notified."""
    report, log = cluster.folder / "lone-write.json", cluster.folder / "lone-write.log"
    command = ["taskset", "--cpu-list", str(max(os.sched_getaffinity(0))), generator, "run", *OPTIONS.split()]
    command += ["--target", ",".join(cluster.addresses), "--metrics-port", "0", "--check", "--json", str(report)]
    with log.open("w") as output:
        if subprocess.run(command, stdout=output, stderr=output, check=False).returncode != 0:
            cluster.fail("the generator has failed")
    medians = {it["operation"]: it["p50_ms"] for it in json.loads(report.read_text())["operations"]}
    return float(medians["change to config listener"])
