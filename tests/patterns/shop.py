"""A class for the tests of the plugin and of ``zraft machine``."""

from collections import deque
from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal

import msgspec

import zraft


@dataclass
class Item:
    price: Decimal
    due: datetime | None = None


class SoldOut(Exception):
    pass


class Shop(zraft.Replicated):
    errors = (SoldOut,)
    items: deque[Item] = msgspec.field(default_factory=deque)

    @zraft.command
    def add(self, item: Item, times: int = 1) -> int:
        self.items.extend(Item(item.price, item.due) for _ in range(times))
        return len(self.items)

    @zraft.command
    def take(self) -> Item:
        if not self.items:
            raise SoldOut("nothing left")
        return self.items.popleft()

    @zraft.query
    def all(self) -> deque[Item]:
        return self.items
