"""A class with times and shared objects, and a program that uses it. Every version from 0.9 on can run both.

python agenda.py CONFIG     books until its input ends, prints each number, and checks each answer
"""

import dataclasses
import select
import sys
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from zoneinfo import ZoneInfo

import zraft

FIRST = datetime(2027, 3, 27, 8, tzinfo=UTC)
BERLIN = ZoneInfo("Europe/Berlin")


class Taken(Exception):
    pass


@dataclasses.dataclass
class Meeting:
    number: int
    when: datetime
    price: Decimal
    guests: list[str] = dataclasses.field(default_factory=list)


class Agenda(zraft.Replicated):
    errors = (Taken,)
    meetings: list[Meeting] = []
    by_number: dict[int, Meeting] = {}
    local: datetime | None = None

    @zraft.command
    def book(self, meeting: Meeting) -> Meeting:
        if meeting.number in self.by_number:
            raise Taken(meeting.number)
        self.meetings.append(meeting)
        self.by_number[meeting.number] = meeting
        self.by_number[meeting.number // 2].guests.append(str(meeting.number))
        return self.meetings[meeting.number // 2]

    @zraft.command
    def localize(self) -> None:
        self.local = FIRST.astimezone(BERLIN)

    @zraft.query
    def every(self) -> tuple[list[Meeting], datetime | None]:
        return self.meetings, self.local


def meeting(number: int, count: int) -> Meeting:
    """Return a meeting as it is once so many are booked."""
    guests = [str(each) for each in (2 * number, 2 * number + 1) if each < count]
    return Meeting(number, FIRST + timedelta(hours=number), Decimal("1.50"), guests)


def main() -> None:
    with zraft.Client(sys.argv[1], timeout_s=30) as client:
        agenda, number = client.machine(Agenda), 0
        # The calls slow down, so that on a slow host `every` does not grow into a query that nodes refuse.
        while not select.select([sys.stdin], [], [], 0.005 + number / 20_000)[0]:
            assert agenda.book(meeting(number, 0)) == meeting(number // 2, number + 1)
            if number % 20 == 0:
                assert agenda.book.submit(meeting(number, 0)).exception().args == (number,)
                assert agenda.every()[0] == [meeting(each, number + 1) for each in range(number + 1)]
                client.kv.put("filler", bytes(20_000))
            number += 1
            print(number, flush=True)


if __name__ == "__main__":
    main()
