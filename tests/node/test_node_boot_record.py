"""Which leases of a node ran before the kernel's last boot."""

import pytest

from zraft.node import boot_record


@pytest.fixture(params=[True, False])
def start(request, monkeypatch, tmp_path):
    def start(boot, term):
        monkeypatch.setattr(boot_record, "boot_id", lambda: boot)
        return boot_record.rebooted_term(tmp_path, term, is_needed=request.param)

    return start


def test_only_the_terms_before_a_boot_count_also_at_later_starts(start):
    assert [start("a", 3), start("a", 5), start("b", 7), start("b", 9), start("c", 11)] == [0, 0, 7, 7, 11]


def test_without_a_boot_id_or_a_whole_record_nothing_counts(start, tmp_path):
    assert [start("a", 3), start("", 5)] == [0, 0]
    (tmp_path / boot_record.NAME).write_text('{"boot_id": "a", "reb')
    assert [start("b", 7), start("b", 9)] == [0, 0]
