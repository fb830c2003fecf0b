"""Measures the puts a second of three nodes, alone and beside a view of the logs, in turns.

    .venv/bin/python -m scripts.bench.views [--rounds N] [--load put:N]

The load is that of ``zraft bench``, as fast as it goes. Each view is compared with the mean of a run before it and one
after it. The page needs Chromium, which shares the processors. The page also reports its longest delay of a timer.

Of 6,700 puts a second on two cores of an AMD EPYC, the page costs 7 %, and the monitor 4 %.
"""

import argparse
import json
import statistics
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import closing

from tests.cli.command_process import Terminal
from tests.gateway.browser import Tab, browsing
from tests.gateway.gateway_rig import Gateway
from tests.support.cluster_rig import Cluster, temporary_cluster

FRAMES = """window.longest = 0;
(function frame(before) {
  const now = performance.now();
  longest = Math.max(longest, now - before - 100);
  setTimeout(frame, 100, now);
})(performance.now())"""


def puts_a_second(cluster: Cluster, load: str) -> float:
    """Return the throughput of five seconds."""
    found = json.loads(cluster.run("bench", load, "--rounds", "1", "--seconds", "5", "--json").stdout)
    return float(found[0]["per_second"])


def beside_monitor(cluster: Cluster, load: str) -> float:
    """Return the throughput while the monitor shows the logs."""
    with (
        closing(Terminal("--config", str(cluster.directory / "cluster.yaml"))) as monitor,
        ThreadPoolExecutor() as pool,
    ):
        monitor.shows("follower")
        monitor.press("e")
        monitor.shows("INDEX")
        running = pool.submit(puts_a_second, cluster, load)
        while wait([running], 0.2).not_done:
            monitor.drain()
        return running.result()


def beside_page(cluster: Cluster, load: str, tab: Tab) -> tuple[float, float]:
    """Return the throughput while the page is open, and the page's longest delay in ms. Close the page."""
    tab.until("#logs", "n3")
    tab.run(FRAMES)
    found = puts_a_second(cluster, load), tab.run("longest")
    tab.ask("Page.close")
    return found


def main() -> None:
    """Print the medians."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--rounds", type=int, default=9)
    parser.add_argument("--load", default="put:16")
    options = parser.parse_args()
    with temporary_cluster("zv") as cluster, browsing() as browser:
        cluster.control_line("up", "--nodes", "3", "--detach")
        gateway = Gateway(cluster)
        puts_a_second(cluster, "put:64")  # Fills the history of the store.
        alone, monitor, page, delays = [puts_a_second(cluster, options.load)], [], [], []
        for _ in range(options.rounds):
            with_monitor = beside_monitor(cluster, options.load)
            with_page, delay = beside_page(cluster, options.load, browser.open(gateway.url, width=1366, height=768))
            alone.append(puts_a_second(cluster, options.load))
            monitor.append(with_monitor / statistics.mean(alone[-2:]))
            page.append(with_page / statistics.mean(alone[-2:]))
            delays.append(delay)
        gateway.end()
    print(f"alone: {statistics.median(alone):,.0f} puts a second")
    for name, ratios in (("monitor", monitor), ("page", page)):
        print(f"beside the {name}: {statistics.median(ratios):.2f} times that ({min(ratios):.2f} to {max(ratios):.2f})")
    print(f"longest delay of the page: {max(delays):.0f} ms")


if __name__ == "__main__":
    main()
