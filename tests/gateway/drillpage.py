"""The tutorial's scene on the page, by clicks: for its test, and for the pictures of the manual."""

import json
from functools import partial

from tests.gateway.browser import Tab
from tests.support.awaiting import eventually
from tests.support.cluster_rig import Cluster
from tests.support.shownlogs import cut_off_with_a_lost_entry

_BOXES = """[...document.querySelectorAll('#logs .box')].map((box) => [box.dataset.node, Number(box.dataset.index),
    Number(box.textContent), box.classList.contains('committed')])"""


def click(tab: Tab, selector: str, times: int = 1) -> None:
    """Press the mouse on the middle of an element, where the window shows it without scrolling.

    With `times` 2, this is the second click of a double click.
    """
    found = f"document.querySelector({json.dumps(selector)})?.getBoundingClientRect().toJSON()"
    area = eventually(f"{selector} is there", lambda: (each := tab.run(found)) and each["width"] and each)
    place = {"x": area["x"] + area["width"] / 2, "y": area["y"] + area["height"] / 2, "button": "left"}
    for kind in ("mousePressed", "mouseReleased"):
        tab.ask("Input.dispatchMouseEvent", type=kind, clickCount=times, **place)


def do(tab: Tab, node: str, verb: str) -> None:
    click(tab, f'#targets [data-node="{node}"]')
    click(tab, f'#offers [data-verb="{verb}"]')


def boxes(tab: Tab) -> dict[str, dict[int, tuple[int, bool]]]:
    """Return the term of each box, and whether it is filled, by node and index."""
    found = {}
    for node, index, term, is_committed in tab.run(_BOXES):
        found.setdefault(node, {})[index] = term, is_committed
    return found


def cut_off_while_writing(tab: Tab, cluster: Cluster) -> tuple[str, int]:
    """Cut the leader off, and wait until the page shows the others' entry; return the leader and its hollow box."""
    click(tab, "#write")
    tab.until("#written", "acknowledged")
    leader, index = cut_off_with_a_lost_entry(cluster, partial(do, tab))

    def disputed():
        column = {node: row.get(index, (0, False)) for node, row in boxes(tab).items()}
        lost, is_filled = column.pop(leader)
        return lost and not is_filled and all(term > lost and is_committed for term, is_committed in column.values())

    eventually("the others have filled that index with another entry", disputed)
    return leader, index
