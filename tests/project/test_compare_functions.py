"""The tool that proves a change of style: what it takes for the same code, and what it must notice."""

from textwrap import indent

import pytest

from scripts.compare.functions import Merged, differences, read_table


def function(body, name="f"):
    return f"def {name}(self, p, q):\n{indent(body, '    ')}\n"


SAME = {
    "docstrings": ('"""Old."""\nreturn p', '"""New."""\nreturn p  # Why.'),
    "local name": ("a = g()\nreturn a + a", "total = g()\nreturn total + total"),
    "name in one comprehension": ("return [x for x in p], [x for x in q]", "return [a for a in p], [b for b in q]"),
    "assigned conditional": ("self.a = g() if p else h()", "if p:\n    self.a = g()\nelse:\n    self.a = h()"),
    "returned conditionals": ("return 1 if p else 2 if q else 3", "if p:\n    return 1\nif q:\n    return 2\nreturn 3"),
    "conditional argument": ("g(1 if p else 2)", "if p:\n    a = 1\nelse:\n    a = 2\ng(a)"),
    "named condition": ("if p.a or q.a:\n    g()", "is_due = p.a or q.a\nif is_due:\n    g()"),
    "named first operand": ("if p.a and q.a:\n    g()", "is_due = p.a\nif is_due and q.a:\n    g()"),
    "named condition of a branch": (
        "return 1 if p else 2 if g() else 3",
        "if p:\n    return 1\nc = g()\nreturn 2 if c else 3",
    ),
    "named steps": ("return g(h(p), k(q))", "a = h(p)\nb = k(q)\nreturn g(a, b)"),
    "split locals": ("a, b = g(), h()\nk(b, a, a)", "a = g()\nb = h()\nk(b, a, a)"),
    "split chain": ("self.a = self.b = 0", "self.a = 0\nself.b = 0"),
    "split with simple values": ("self.a, self.b, self.c = g(), p, []", "self.a = g()\nself.b = p\nself.c = []"),
}
DIFFERENT = {
    "operator": ("return p < q", "return p <= q"),
    "reordered calls": ("g()\nh()", "h()\ng()"),
    "reordered named steps": ("return g(h(p), k(q))", "b = k(q)\na = h(p)\nreturn g(a, b)"),
    "merged locals": ("a = g()\nb = h()\nk(a, b, a)", "a = g()\na = h()\nk(a, a, a)"),
    "local that hides a global": ("a = g()\nk(a, a, b)", "b = g()\nk(b, b, b)"),
    "split chain of one list": ("self.a = self.b = []", "self.a = []\nself.b = []"),
    "split swap": ("p, q = q, p", "p = q\nq = p"),
    "split swap of attributes": ("self.a, self.b = self.b, self.a", "self.a = self.b\nself.b = self.a"),
    "later value reads a target": ("p, b = g(), p + 1\nk(b, b)", "p = g()\nb = p + 1\nk(b, b)"),
    "later call may read an attribute": ("self.a, self.b = 1, g()", "self.a = 1\nself.b = g()"),
    "closure reads a target": ("h = lambda: p\np, q = 1, g(h, h)", "h = lambda: p\np = 1\nq = g(h, h)"),
    "handler reads a target": (
        "try:\n    p, q = 1, g()\nfinally:\n    k(p)",
        "try:\n    p = 1\n    q = g()\nfinally:\n    k(p)",
    ),
    "condition from behind and": ("if p and p.a:\n    g()", "c = p.a\nif p and c:\n    g()"),
    "condition from a branch": ("return p.a if p else 0", "c = p.a\nreturn c if p else 0"),
    "condition from a loop": ("while g():\n    h()", "c = g()\nwhile c:\n    h()"),
    "value from a comprehension": ("return [g() for _ in p]", "c = g()\nreturn [c for _ in p]"),
    "condition used later": ("h()\nif g():\n    k()", "c = g()\nh()\nif c:\n    k()"),
    "condition used twice": ("k(g(), g())", "c = g()\nk(c, c)"),
    "swapped branches": ("return 1 if p else 2", "if p:\n    return 2\nreturn 1"),
    "other target": ("p = 1 if g() else 2", "if g():\n    p = 1\nelse:\n    q = 2"),
    "else after a call": ("if p:\n    g()\nelse:\n    h()", "if p:\n    g()\nh()"),
}


@pytest.mark.parametrize("case", SAME)
def test_same_code_is_proved(case):
    assert differences("a.py", *map(function, SAME[case]), []) == []


@pytest.mark.parametrize("case", DIFFERENT)
def test_change_is_noticed(case):
    assert differences("a.py", *map(function, DIFFERENT[case]), []) == ["f"]


@pytest.mark.parametrize(("second", "found"), [("g(p)", []), ("g(self)", ["__init__"])])
def test_constructor_may_be_split_unless_a_later_value_sees_the_object(second, found):
    old = function(f"self.a, self.b = h(), {second}", "__init__")
    new = function(f"self.a = h()\nself.b = {second}", "__init__")
    assert differences("a.py", old, new, []) == found


def test_table_renames_only_in_its_files():
    old = function("return self._look(q)", "_look")
    new = function("return self._check(q)", "_check")
    table = read_table("node/*.py _look _check  # A comment.\n\n")
    assert differences("node/a.py", old, new, table) == []
    assert differences("cli/a.py", old, new, table) == ["_look", "_check"]


def test_table_renames_a_parameter_of_one_function():
    table = read_table("a.py:f p peer")
    assert differences("a.py", "def f(p): return p.p", "def f(peer): return peer.p", table) == []
    assert differences("a.py", "def f(p): return p.p", "def f(peer): return peer.p", []) == ["f"]


@pytest.mark.parametrize("table", ["a.py _a _b", "a.py _a _c\na.py _b _c"])
def test_table_may_not_merge_two_names(table):
    with pytest.raises(Merged):
        differences("a.py", function("return self._a, self._b"), function("return self._b, self._b"), read_table(table))


@pytest.mark.parametrize(
    ("old", "new", "found"),
    [
        ("A = 1", "A = 2", ["<module>"]),
        ("class A:\n    x: int\n    y: int", "class A:\n    y: int\n    x: int", ["A"]),
        (
            "class A:\n    def f(self): return 1",
            "class A:\n    def f(self): return 2\n    def g(self): ...",
            ["A.f", "A.g"],
        ),
        ("def f(): ...\ndef g(): ...", "def g(): ...\ndef f(): ...", ["<module>"]),
        ("from a import b, c\nfrom d import e", "from d import e\nfrom a import c, b", []),
    ],
)
def test_code_outside_of_functions_is_compared_too(old, new, found):
    assert differences("a.py", old, new, []) == found
