"""What the Python tests and benchmarks share. It needs only the standard library, and `tests` on PYTHONPATH.

nodes       the `entangle` program: commands, single nodes, gateways and clusters
grown       a cluster that is no longer new, with narrow links and nearly full volumes
peers       MinIO, SeaweedFS and etcd
signing     Signature Version 4, and signed requests
processes   environment, logs, shutdown, CPU time and memory of any server
ports       free ports
polling     waiting for a condition

The release workflow imports this package through bench/pgo.sh, so it must run on that workflow's Python 3.10.
"""
