"""The tutorial's scene on the page, by clicks: for its test, and for the picture of the README."""

import json

from tests.awaiting import eventually
from tests.gateway.browser import Tab

_BOXES = """[...document.querySelectorAll('#logs .box')].map((box) => [box.dataset.node, Number(box.dataset.index),
    Number(box.textContent), box.classList.contains('committed')])"""


def click(tab: Tab, selector: str) -> None:
    """Press the mouse on the middle of an element, where the window shows it without scrolling."""
    found = f"document.querySelector({json.dumps(selector)})?.getBoundingClientRect().toJSON()"
    area = eventually(f"{selector} is there", lambda: (each := tab.run(found)) and each["width"] and each)
    place = {"x": area["x"] + area["width"] / 2, "y": area["y"] + area["height"] / 2, "button": "left", "clickCount": 1}
    for kind in ("mousePressed", "mouseReleased"):
        tab.ask("Input.dispatchMouseEvent", type=kind, **place)


def do(tab: Tab, node: str, verb: str) -> None:
    click(tab, f'#targets [data-node="{node}"]')
    click(tab, f'#offers [data-verb="{verb}"]')


def boxes(tab: Tab) -> dict[str, dict[int, tuple[int, bool]]]:
    """Return the term of each box, and whether it is filled, by node and index."""
    found = {}
    for node, index, term, is_committed in tab.run(_BOXES):
        found.setdefault(node, {})[index] = term, is_committed
    return found


def cut_off_while_writing(tab: Tab, leader: str) -> int:
    """Cut the leader off, and wait until the others have committed another entry; return the index of its hollow one."""
    click(tab, "#write")
    tab.until("#written", "acknowledged")
    do(tab, leader, "isolate")

    def disputed():
        rows = boxes(tab)
        hollow = [(index, term) for index, (term, is_committed) in rows.pop(leader, {}).items() if not is_committed]
        theirs = [row.get(hollow[0][0], (0, False)) for row in rows.values()] if hollow else []
        return theirs and all(term > hollow[0][1] and is_committed for term, is_committed in theirs) and hollow[0][0]

    return eventually("the others commit another entry at that index", disputed)
