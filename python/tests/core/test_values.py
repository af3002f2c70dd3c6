from __future__ import annotations

import enum
from dataclasses import dataclass, field
from datetime import datetime, timedelta, timezone
from ipaddress import IPv4Address, IPv6Address
from typing import Annotated, Any, Literal, NamedTuple, NewType, TypedDict
from uuid import UUID

import pytest

import rgroups
from rgroups import _native
from rgroups._values import converter

UserId = NewType("UserId", int)


class Colour(enum.Enum):
    Red = 1


class Point(NamedTuple):
    x: float
    y: float


class Options(TypedDict, total=False):
    depth: int


@dataclass
class Tree:
    label: str | None
    children: list[Tree] = field(default_factory=list)


@dataclass(frozen=True)
class Even:
    number: int

    def __post_init__(self) -> None:
        if self.number % 2:
            raise ValueError("it is odd")


@dataclass
class Nothing:
    pass


def encode(declared: Any, value: object) -> bytes:
    return _native.encode(converter(declared).encode(value, "it"))


def decode(declared: Any, plain: object) -> Any:
    return converter(declared).decode(_native.decode(_native.encode(plain)), "it")


FORMS: list[tuple[Any, object, object]] = [
    (None, None, None),
    (Any, {"a": [1, 2.5, b"x", None, True]}, {"a": [1, 2.5, b"x", None, True]}),
    (int, -(2**127), -(2**127)),
    (int, 2**128 - 1, 2**128 - 1),
    (int, 2**64 - 1, 2**64 - 1),
    (float, 1, 1.0),
    (float | int, 1, 1),
    (Annotated[UserId, "id"], 7, 7),
    (Literal["on", "off"], "on", "on"),
    (Colour, Colour.Red, "Red"),
    (Point, Point(1.0, 2.0), [1.0, 2.0]),
    (tuple[int, ...], (1, 2), [1, 2]),
    (frozenset[str], frozenset("a"), ["a"]),
    (dict[tuple[int, str], bool], {(1, "a"): True}, {(1, "a"): True}),
    (Options, {}, {}),
    (Even | None, Even(2), {"number": 2}),
    (Even | Nothing, Even(2), {"Even": {"number": 2}}),
    (Even | Nothing, Nothing(), "Nothing"),
    (
        Tree,
        Tree("a", [Tree(None)]),
        {"label": "a", "children": [{"label": None, "children": []}]},
    ),
    (timedelta, timedelta(days=1, microseconds=5), {"secs": 86_400, "nanos": 5000}),
    (
        datetime,
        datetime(1970, 1, 2, tzinfo=timezone.utc),
        {"secs_since_epoch": 86_400, "nanos_since_epoch": 0},
    ),
    (IPv4Address | IPv6Address, IPv6Address("::1"), {"V6": [0] * 15 + [1]}),
    (UUID, UUID(int=1), bytes(15) + b"\x01"),
]


@pytest.mark.parametrize(("declared", "value", "plain"), FORMS)
def test_value_has_the_form_of_its_rust_counterpart(
    declared: Any, value: object, plain: object
) -> None:
    assert encode(declared, value) == _native.encode(plain)
    assert decode(declared, plain) == value


def test_field_without_a_parameter_is_kept() -> None:
    @dataclass
    class Visit:
        count: int = field(init=False, default=0)

    visit = Visit()
    visit.count = 5
    assert decode(Visit, _native.decode(encode(Visit, visit))) == visit


def test_decoding_tolerates_other_versions_of_a_type() -> None:
    assert decode(Tree, {"colour": "red"}) == Tree(None, [])
    assert decode(bytes, [1, 255]) == b"\x01\xff"
    assert type(decode(float, 1)) is float


@pytest.mark.parametrize(
    ("declared", "plain", "message"),
    [
        (int, True, "expected int, found bool True"),
        (int, 1.0, "expected int, found float 1.0"),
        (str, b"\x1b[2J", r"expected str, found bytes b'\x1b[2J'"),
        (bytes, [256], "expected bytes"),
        (list[str], "abc", "expected list of str, found str 'abc'"),
        (tuple[int, int], [1], "expected tuple of (int, int)"),
        (Colour, "Blue", "expected Colour (Red), found str 'Blue'"),
        (Even, {}, "which lacks 'number'"),
        (Even, {"number": 1}, "it is odd"),
        (Even | Nothing, "Odd", "expected Even or Nothing"),
        (Tree, {"children": [{"label": 1}]}, "found int 1 at value.children[0].label"),
        (set[Any], [[1]], "not hashable"),
        (timedelta, 1.5, "expected a timedelta"),
        (datetime, {"secs_since_epoch": 2**63, "nanos_since_epoch": 0}, "expected a datetime"),
    ],
)
def test_wrong_value_says_what_was_expected(declared: Any, plain: object, message: str) -> None:
    with pytest.raises(rgroups.DecodeError) as raised:
        decode(declared, plain)
    assert message in str(raised.value)


def test_nothing_is_pickled() -> None:
    cycle: list[object] = []
    cycle.append(cycle)
    for value in [object(), Even(2), {1}, 2**128, "\ud800", cycle]:
        with pytest.raises(rgroups.EncodeError):
            encode(Any, value)
    tree = Tree(None)
    tree.children.append(tree)
    with pytest.raises(rgroups.EncodeError, match="nested too deeply"):
        encode(Tree, tree)
    with pytest.raises(rgroups.EncodeError, match="with a time zone"):
        encode(datetime, datetime(2000, 1, 1))
    with pytest.raises(TypeError, match="cannot encode the type"):
        converter(complex)
