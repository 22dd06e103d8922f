"""What the benchmarks in suites/ share, on top of tests/harness."""
