"""The benchmarks. As a package, this folder comes before the link ``bench.py`` when ``costs.py`` imports from it."""
