"""The classes of dates, also in a test that freezes the time."""

from datetime import datetime
from typing import Any


class Real:
    """The real `datetime` and `date` classes, kept here since freezegun replaces them in each module's globals."""

    datetime: Any = next(each for each in datetime.__mro__ if each.__module__ == "datetime")
    date: Any = datetime.__base__
