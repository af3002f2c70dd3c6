"""Converts between values of declared types and plain data, which the native module encodes.

Plain data is None, bool, int, float, str, bytes, and lists, tuples and dicts of them. Each type
takes the form that serde gives to its Rust counterpart.
"""

from __future__ import annotations

import collections.abc
import dataclasses
import enum
import functools
import reprlib
import types
import typing
from collections.abc import Callable, Iterable
from datetime import datetime, timedelta, timezone
from ipaddress import IPv4Address, IPv6Address
from typing import Any, NamedTuple
from uuid import UUID

from ._errors import DecodeError, EncodeError
from ._native import Address

Convert = Callable[[Any], Any]

_EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)
_SEQUENCES = (list, collections.abc.Sequence)
_MAPPINGS = (dict, collections.abc.Mapping)


class Mismatch(Exception):
    """A value does not have the expected type."""

    def __init__(self, expected: str, found: object, detail: str = "") -> None:
        description = "None" if found is None else f"{type(found).__name__} {reprlib.repr(found)}"
        self.text = f"expected {expected}, found {description}{detail}"
        self.path = ""

    def within(self, step: str) -> Mismatch:
        """Prepends a field or an index to the position of the value."""
        self.path = step + self.path
        return self

    def __str__(self) -> str:
        return f"{self.text} at value{self.path}" if self.path else self.text


class Converter(NamedTuple):
    """The two conversions of one type. Both raise `Mismatch`."""

    name: str
    to_plain: Convert
    from_plain: Convert
    plain_type: type | None = None
    """A class whose instances need no conversion, if there is one."""

    def encode(self, value: object, what: str) -> Any:
        """Returns the plain form of `value`, which an error describes as `what`."""
        try:
            return self.to_plain(value)
        except Mismatch as mismatch:
            raise EncodeError(f"failed to encode {what}: {mismatch}") from None
        except RecursionError:
            raise EncodeError(f"failed to encode {what}: it is nested too deeply") from None

    def decode(self, plain: object, what: str, may_have_applied: bool = False) -> Any:
        """Returns the value with the plain form `plain`, which an error describes as `what`."""
        try:
            return self.from_plain(plain)
        except Mismatch as mismatch:
            message = f"failed to decode {what}: {mismatch}"
            raise DecodeError(message, may_have_applied=may_have_applied) from None


_record_converters: dict[type, Converter] = {}


def converter(declared: Any) -> Converter:
    """Returns the converter of a type annotation, or raises `TypeError` if there is none."""
    origin, arguments = typing.get_origin(declared), typing.get_args(declared)
    if origin is typing.Annotated:
        return converter(arguments[0])
    if origin is typing.Literal:
        return _literal(arguments)
    if origin in (typing.Union, types.UnionType):
        return _union(arguments)
    if isinstance(declared, typing.NewType):
        return converter(declared.__supertype__)
    if type(declared).__name__ == "TypeAliasType":
        return converter(declared.__value__)
    if isinstance(declared, collections.abc.Hashable) and declared in _SIMPLE:
        return _SIMPLE[declared]

    container = origin or declared
    if container in _SEQUENCES:
        return _collection(list, converter(arguments[0] if arguments else Any))
    if container in (set, frozenset):
        return _collection(container, converter(arguments[0] if arguments else Any))
    if container in _MAPPINGS:
        key, value = arguments or (Any, Any)
        return _mapping(converter(key), converter(value))
    if container is tuple:
        if origin is None or arguments[1:] == (...,):
            return _collection(tuple, converter(arguments[0] if arguments else Any))
        return _tuple([converter(argument) for argument in arguments], tuple)

    if origin is None and isinstance(declared, type):
        if issubclass(declared, enum.Enum):
            return _enum(declared)
        if issubclass(declared, tuple) and hasattr(declared, "_fields"):
            hints = typing.get_type_hints(declared)
            items = [converter(hints.get(name, Any)) for name in declared._fields]
            return _tuple(items, declared._make)  # type: ignore[attr-defined]
        if dataclasses.is_dataclass(declared) or typing.is_typeddict(declared):
            return _record_converters.get(declared) or _record(declared)
    raise TypeError(
        f"rgroups cannot encode the type {declared!r}: use a dataclass, an enum, a built-in "
        "scalar or collection, or typing.Any"
    )


def key_converter(declared: Any) -> Converter:
    """Like `converter`, for the key of a map, in which equal values must have equal encodings."""
    _check_key_type(declared)
    return converter(declared)


def _check_key_type(declared: Any) -> None:
    arguments = typing.get_args(declared)
    if isinstance(declared, typing.NewType):
        _check_key_type(declared.__supertype__)
    elif typing.get_origin(declared) is tuple and arguments:
        for argument in arguments:
            if argument is not ...:
                _check_key_type(argument)
    elif declared not in (str, bytes, int):
        raise TypeError(
            f"the key type is {declared!r}: expected str, bytes, int or a tuple of them, "
            "such as tuple[str, int]"
        )


def _unchanged(value: Any) -> Any:
    return value


def _instance(kind: type, name: str) -> Converter:
    def check(value: Any) -> Any:
        if isinstance(value, kind):
            return value
        raise Mismatch(name, value)

    return Converter(name, check, check, kind)


def _int(value: Any) -> Any:
    if isinstance(value, int) and not isinstance(value, bool):
        return value
    raise Mismatch("int", value)


def _float(value: Any) -> float:
    if isinstance(value, (float, int)) and not isinstance(value, bool):
        try:
            return float(value)
        except OverflowError:
            pass
    raise Mismatch("float", value)


def _bytes_to_plain(value: Any) -> bytes:
    if isinstance(value, bytes):
        return value
    if isinstance(value, (bytearray, memoryview)):
        return bytes(value)
    raise Mismatch("bytes", value)


def _bytes_from_plain(plain: Any) -> bytes:
    if isinstance(plain, bytes):
        return plain
    # serde encodes a Vec<u8> as an array.
    if isinstance(plain, list) and all(type(item) is int and 0 <= item < 256 for item in plain):
        return bytes(plain)
    raise Mismatch("bytes", plain)


def _checked(kind: type, name: str, to_plain: Convert, from_plain: Convert) -> Converter:
    """Returns a converter whose functions may raise any error of a malformed value."""

    def attempt(convert: Convert, value: Any) -> Any:
        try:
            return convert(value)
        except (Mismatch, TypeError, ValueError, LookupError, OverflowError):
            raise Mismatch(name, value) from None

    def encode(value: Any) -> Any:
        if not isinstance(value, kind):
            raise Mismatch(name, value)
        return attempt(to_plain, value)

    return Converter(name, encode, functools.partial(attempt, from_plain))


def _time(kind: type, name: str, origin: Any, suffix: str) -> Converter:
    """Returns the converter of Rust's `Duration` or `SystemTime`, which count from `origin`."""
    seconds, nanoseconds = f"secs{suffix}", f"nanos{suffix}"

    def to_plain(value: Any) -> Any:
        span = value - origin
        if span < timedelta(0):
            raise ValueError
        return {seconds: span // timedelta(seconds=1), nanoseconds: span.microseconds * 1000}

    def from_plain(plain: Any) -> Any:
        microseconds = _int(plain[nanoseconds]) // 1000
        return origin + timedelta(seconds=_int(plain[seconds]), microseconds=microseconds)

    return _checked(kind, name, to_plain, from_plain)


def _ip_address(kind: type[IPv4Address | IPv6Address], variant: str) -> Converter:
    """Returns the converter of one variant of Rust's `IpAddr`."""
    return _checked(
        kind,
        kind.__name__,
        lambda value: {variant: list(value.packed)},
        lambda plain: kind(_bytes_from_plain(plain[variant])),
    )


_SIMPLE: dict[Any, Converter] = {
    Any: Converter("Any", _unchanged, _unchanged),
    object: Converter("Any", _unchanged, _unchanged),
    None: _instance(types.NoneType, "None"),
    types.NoneType: _instance(types.NoneType, "None"),
    bool: _instance(bool, "bool"),
    str: _instance(str, "str"),
    int: Converter("int", _int, _int, int),
    float: Converter("float", _float, _float, float),
    bytes: Converter("bytes", _bytes_to_plain, _bytes_from_plain, bytes),
    timedelta: _time(timedelta, "a timedelta that is not negative", timedelta(0), ""),
    datetime: _time(datetime, "a datetime with a time zone, from 1970 on", _EPOCH, "_since_epoch"),
    IPv4Address: _ip_address(IPv4Address, "V4"),
    IPv6Address: _ip_address(IPv6Address, "V6"),
    UUID: _checked(
        UUID, "UUID", lambda value: value.bytes, lambda plain: UUID(bytes=_bytes_from_plain(plain))
    ),
    Address: _checked(Address, "Address", Address._to_plain, Address._from_plain),
}


def _literal(choices: tuple[Any, ...]) -> Converter:
    name = " or ".join(map(repr, choices))

    def check(value: Any) -> Any:
        if any(type(value) is type(choice) and value == choice for choice in choices):
            return value
        raise Mismatch(name, value)

    return Converter(name, check, check)


def _enum(kind: type[enum.Enum]) -> Converter:
    name = f"{kind.__name__} ({', '.join(kind.__members__)})"
    return _checked(kind, name, lambda value: kind[value.name].name, lambda plain: kind[plain])


def _convert_items(items: Iterable[tuple[Convert, Any]]) -> list[Any]:
    converted: list[Any] = []
    try:
        for convert, item in items:
            converted.append(convert(item))
    except Mismatch as mismatch:
        raise mismatch.within(f"[{len(converted)}]") from None
    return converted


def _collection(kind: Any, item: Converter) -> Converter:
    name = f"{kind.__name__} of {item.name}"
    accepted = (set, frozenset) if kind in (set, frozenset) else (list, tuple)

    def to_plain(value: Any) -> Any:
        if not isinstance(value, accepted):
            raise Mismatch(name, value)
        return _convert_items((item.to_plain, element) for element in value)

    def from_plain(plain: Any) -> Any:
        if not isinstance(plain, (list, tuple)):
            raise Mismatch(name, plain)
        elements = _convert_items((item.from_plain, element) for element in plain)
        try:
            return kind(elements)
        except TypeError:
            raise Mismatch(name, plain, ", whose items are not hashable") from None

    return Converter(name, to_plain, from_plain)


def _tuple(items: list[Converter], build: Convert) -> Converter:
    name = f"tuple of ({', '.join(item.name for item in items)})"

    def convert(functions: list[Convert], build: Convert, value: Any) -> Any:
        if not isinstance(value, (list, tuple)) or len(value) != len(items):
            raise Mismatch(name, value)
        return build(_convert_items(zip(functions, value, strict=True)))

    return Converter(
        name,
        functools.partial(convert, [item.to_plain for item in items], tuple),
        functools.partial(convert, [item.from_plain for item in items], build),
    )


def _mapping(key: Converter, value: Converter) -> Converter:
    name = f"dict from {key.name} to {value.name}"

    def convert(convert_key: Convert, convert_value: Convert, mapping: Any) -> Any:
        if not isinstance(mapping, collections.abc.Mapping):
            raise Mismatch(name, mapping)
        converted = {}
        for entry_key, entry_value in mapping.items():
            try:
                new_key = _hashable(convert_key(entry_key))
                converted[new_key] = convert_value(entry_value)
            except Mismatch as mismatch:
                raise mismatch.within(f"[{reprlib.repr(entry_key)}]") from None
        return converted

    return Converter(
        name,
        functools.partial(convert, key.to_plain, value.to_plain),
        functools.partial(convert, key.from_plain, value.from_plain),
    )


def _hashable(key: Any) -> Any:
    if type(key) in (list, tuple):
        return tuple(map(_hashable, key))
    if not isinstance(key, collections.abc.Hashable):
        raise Mismatch("a key that is a scalar or a tuple", key)
    return key


def _union(arguments: tuple[Any, ...]) -> Converter:
    present = [argument for argument in arguments if argument is not types.NoneType]
    if len(present) == 1:
        inner = converter(present[0])
    else:
        inner = _first_match([_variant(argument) for argument in present])
    if len(present) == len(arguments):
        return inner
    return Converter(
        f"{inner.name} or None",
        lambda value: None if value is None else inner.to_plain(value),
        lambda plain: None if plain is None else inner.from_plain(plain),
    )


def _first_match(choices: list[Converter]) -> Converter:
    name = " or ".join(choice.name for choice in choices)
    # `float` also accepts an int, and `bytes` a list, so they must not hide an exact match.
    choices = sorted(choices, key=lambda choice: choice.name in ("float", "bytes"))

    def convert(functions: list[Convert], value: Any) -> Any:
        closest = Mismatch(name, value)
        for function in functions:
            try:
                return function(value)
            except Mismatch as mismatch:
                if len(mismatch.path) > len(closest.path):
                    closest = mismatch
        raise closest

    return Converter(
        name,
        functools.partial(convert, [choice.to_plain for choice in choices]),
        functools.partial(convert, [choice.from_plain for choice in choices]),
    )


def _variant(declared: Any) -> Converter:
    """Returns the converter of a member of a union. A dataclass is a variant of a Rust enum."""
    inner = converter(declared)
    if not (isinstance(declared, type) and dataclasses.is_dataclass(declared)):
        return inner
    tag = declared.__name__
    is_unit = not dataclasses.fields(declared)

    def to_plain(value: Any) -> Any:
        if type(value) is not declared:
            raise Mismatch(tag, value)
        return tag if is_unit else {tag: inner.to_plain(value)}

    def from_plain(plain: Any) -> Any:
        if is_unit and plain == tag:
            return inner.from_plain({})
        if not isinstance(plain, dict) or list(plain) != [tag]:
            raise Mismatch(tag, plain)
        return inner.from_plain(plain[tag])

    return Converter(tag, to_plain, from_plain)


class _Field(NamedTuple):
    name: str
    converter: Converter
    is_required: bool


def _fields(declared: Any) -> list[_Field]:
    hints = typing.get_type_hints(declared)
    if typing.is_typeddict(declared):
        # `__required_keys__` misses the markers in annotations that are strings.
        required = set(declared.__required_keys__)
        for name, hint in typing.get_type_hints(declared, include_extras=True).items():
            marker = getattr(typing.get_origin(hint), "_name", None)
            if marker == "Required":
                required.add(name)
            elif marker == "NotRequired":
                required.discard(name)
        return [_Field(name, converter(hint), name in required) for name, hint in hints.items()]
    fields = []
    for field in dataclasses.fields(declared):
        missing = dataclasses.MISSING
        is_required = field.init and field.default is missing and field.default_factory is missing
        fields.append(_Field(field.name, converter(hints[field.name]), is_required))
    return fields


def _record(declared: Any) -> Converter:
    """Returns the converter of a dataclass or a TypedDict, which is a Rust struct."""
    name = declared.__name__
    is_dict = typing.is_typeddict(declared)
    fields: list[_Field] | None = None
    attributes = [] if is_dict else [field.name for field in dataclasses.fields(declared)]
    set_later = [] if is_dict else [f.name for f in dataclasses.fields(declared) if not f.init]

    def convert_fields(source: Any, is_encoding: bool) -> dict[str, Any]:
        converted = {}
        # The fields are unset only while another thread is still resolving them.
        for field in _fields(declared) if fields is None else fields:
            if field.name not in source and not field.is_required:
                continue
            convert = field.converter.to_plain if is_encoding else field.converter.from_plain
            try:
                # As in serde, an optional field may be absent.
                converted[field.name] = convert(source.get(field.name))
            except Mismatch as mismatch:
                if field.name not in source:
                    raise Mismatch(name, source, f", which lacks {field.name!r}") from None
                raise mismatch.within(f".{field.name}") from None
        return converted

    def to_plain(value: Any) -> Any:
        if not isinstance(value, dict if is_dict else declared):
            raise Mismatch(name, value)
        if not is_dict:
            value = {each: getattr(value, each) for each in attributes if hasattr(value, each)}
        return convert_fields(value, is_encoding=True)

    def from_plain(plain: Any) -> Any:
        if not isinstance(plain, dict):
            raise Mismatch(name, plain)
        arguments = convert_fields(plain, is_encoding=False)
        later = {each: arguments.pop(each) for each in set_later if each in arguments}
        try:
            value = declared(**arguments)
        except Exception as error:
            raise Mismatch(name, plain, f", which it refuses with {error!r}") from error
        for attribute, content in later.items():
            # The class may be frozen.
            object.__setattr__(value, attribute, content)
        return value

    # A record may contain itself, so it is registered before its fields are resolved.
    record = _record_converters[declared] = Converter(name, to_plain, from_plain)
    try:
        fields = _fields(declared)
    except BaseException:
        _record_converters.pop(declared, None)
        raise
    return record


def keep_unknown_fields(stored: Any, known: Any, new: Any) -> Any:
    """Returns `new` with the fields that `stored` has and `known` lacks.

    `known` is `stored` after a round trip through the declared type. Raises `Mismatch` if the
    place of such a field in `new` is ambiguous.
    """
    if not _has_unknown_fields(stored, known):
        return new
    if new == known:
        return stored
    if not (isinstance(stored, dict) and isinstance(new, dict)):
        raise Mismatch("a value in which the unknown fields of the stored one have a place", new)
    merged = dict(new)
    for key, value in stored.items():
        if key not in known:
            merged.setdefault(key, value)
        elif key in new:
            merged[key] = keep_unknown_fields(value, known[key], new[key])
    return merged


def _has_unknown_fields(stored: Any, known: Any) -> bool:
    if isinstance(stored, dict) and isinstance(known, dict):
        return any(
            key not in known or _has_unknown_fields(stored[key], known[key]) for key in stored
        )
    if isinstance(stored, list) and isinstance(known, (list, tuple)):
        return any(map(_has_unknown_fields, stored, known))
    return False
