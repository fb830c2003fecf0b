"""A large class: a list of records, and an index of the same objects."""

from dataclasses import dataclass

import zraft


@dataclass
class Record:
    number: int
    name: str


class Records(zraft.Replicated):
    every: list[Record] = []  # noqa: RUF012
    by_name: dict[str, Record] = {}  # noqa: RUF012

    @zraft.command
    def add(self, count: int) -> int:
        for number in range(len(self.every), len(self.every) + count):
            self.every.append(record := Record(number, f"record {number}"))
            self.by_name[record.name] = record
        return len(self.every)

    @zraft.query
    def check(self, step: int) -> tuple[int, bool]:
        """Return the number of records, and whether some of them are as they were added."""
        some = [(number, self.by_name[f"record {number}"]) for number in range(0, len(self.every), step)]
        return len(self.every), all(each.number == number and each is self.every[number] for number, each in some)
