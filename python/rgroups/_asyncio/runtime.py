"""Waits for operations on an asyncio event loop. `_blocking.runtime` has the same functions."""

from __future__ import annotations

import asyncio
import contextvars
import functools
import inspect
import socket
import types
import weakref
from collections.abc import Awaitable, Callable, Coroutine, Generator
from contextlib import AbstractAsyncContextManager
from typing import Any, Generic, ParamSpec, TypeVar

from .. import _native
from .._errors import FunctionKindError
from .._native import PENDING
from .._waiting import Deadline as Deadline
from .._waiting import must_yield as must_yield
from .._waiting import new_waiter, note_suspension

P = ParamSpec("P")
T = TypeVar("T")
C = TypeVar("C", bound=AbstractAsyncContextManager[Any])

_MAX_HEARTBEAT_INTERVAL = 1.0


class _Wakeup(asyncio.Future[None]):
    """A future that one task awaits, and that can resume it without another turn of the loop."""

    __slots__ = ("_task_context", "_task_wakeup")

    def add_done_callback(self, fn: Callable[[Any], object], /, *, context: Any = None) -> None:
        self._task_wakeup = fn
        self._task_context = context

    def cancel(self, msg: Any = None) -> bool:
        if not super().cancel(msg):
            return False
        self._schedule_task()
        return True

    def resume_soon(self) -> None:
        if not self.done():
            self.set_result(None)
            self._schedule_task()

    def resume_now(self) -> None:
        """Runs the task's next step. No other task may be running."""
        if not self.done():
            self.set_result(None)
            self._task_context.run(self._task_wakeup, self)

    def _schedule_task(self) -> None:
        self.get_loop().call_soon(self._task_wakeup, self, context=self._task_context)


class _LoopWaiter:
    """Wakes the tasks of one event loop."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.native = new_waiter()
        self.futures: dict[int, _Wakeup] = {}
        # The callback must not keep the context of the first task alive.
        contextvars.Context().run(self._listen, loop)

    def _listen(self, loop: asyncio.AbstractEventLoop) -> None:
        try:
            loop.add_reader(self.native.fileno(), self._wake)
        except NotImplementedError:
            # The default loop of Windows can only read.
            self._reading = loop.create_task(self._read(loop))

    async def _read(self, loop: asyncio.AbstractEventLoop) -> None:
        try:
            with socket.socket(fileno=socket.dup(self.native.fileno())) as reader:
                reader.setblocking(False)
                while True:
                    await loop.sock_recv(reader, 64)
                    self._wake_soon(self.native.take_tokens())
        finally:
            # Tasks that outlive this one register with a new waiter.
            _waiters.pop(loop, None)
            self._wake_soon(list(self.futures))
            # The traceback of this task may keep the waiter alive, but must not keep its sockets.
            del self.native

    def _wake(self) -> None:
        tokens = self.native.take_tokens()
        if len(tokens) != 1:
            # These tasks share the cost of a turn.
            self._wake_soon(tokens)
        elif (future := self.futures.get(tokens[0])) is not None:
            future.resume_now()

    def _wake_soon(self, tokens: list[int]) -> None:
        for token in tokens:
            if (future := self.futures.get(token)) is not None:
                future.resume_soon()


_waiters: dict[asyncio.AbstractEventLoop, _LoopWaiter] = {}
_tasks: set[asyncio.Task[None]] = set()
_inherited: list[object] = []


def forget_parent() -> None:
    # Collecting a loop would close it, and so change the poller that it shares with the parent.
    _inherited.extend([*_waiters.items(), *_tasks])
    _waiters.clear()
    _tasks.clear()


def _add_waiter(loop: asyncio.AbstractEventLoop) -> _LoopWaiter:
    for other in list(_waiters):
        if other.is_closed():
            _waiters.pop(other, None)
    waiter = _waiters[loop] = _LoopWaiter(loop)
    return waiter


def current_task_id() -> int:
    return id(asyncio.current_task())


async def yield_now() -> None:
    await asyncio.sleep(0)


async def wait(operation: _native.Operation[T], timeout: float | None = None, task: int = 0) -> T:
    """Polls an operation until it completes. Cancellation and a timeout drop it at once.

    A caller that has already asked `must_yield` passes its `task`.
    """
    try:
        deadline = None if timeout is None else Deadline(timeout)
        if not task:
            task = id(asyncio.current_task())
            # Yielding after the poll could lose a result to a cancellation.
            if must_yield(task):
                await asyncio.sleep(0)
        result = operation.poll(task)
        if result is not PENDING:
            return result

        note_suspension()
        loop = asyncio.get_running_loop()
        while result is PENDING:
            remaining = None if deadline is None else deadline.check()
            waiter = _waiters.get(loop) or _add_waiter(loop)
            token = id(operation)
            future = waiter.futures[token] = _Wakeup(loop=loop)
            timer = None if remaining is None else loop.call_later(remaining, future.resume_soon)
            try:
                operation.notify(waiter.native, token)
                await future
            finally:
                del waiter.futures[token]
                if timer is not None:
                    timer.cancel()
            result = operation.poll(task)
        return result
    except BaseException:
        operation.cancel()
        raise


async def call(function: Callable[[T], object], argument: T) -> None:
    """Calls a function that may be a coroutine function."""
    result = function(argument)
    if inspect.isawaitable(result):
        await result


def spawn(
    function: Callable[[], Coroutine[Any, Any, None]], name: str, on_end: Callable[[], None]
) -> None:
    """Runs a function in the background, and then `on_end`, even if the task never starts."""
    task = asyncio.get_running_loop().create_task(function(), name=name)
    _tasks.add(task)
    task.add_done_callback(_tasks.discard)
    task.add_done_callback(lambda _: on_end())


def keep_alive(guard: _native.Guard, stall_timeout: float | None) -> None:
    """Makes the guard depend on heartbeats of the running loop."""
    if stall_timeout is None:
        return
    loop = asyncio.get_running_loop()
    interval = min(_MAX_HEARTBEAT_INTERVAL, stall_timeout / 4)
    # A guard that the application has dropped must be released.
    reference = weakref.ref(guard)

    def beat() -> None:
        guard = reference()
        if guard is not None and not guard.is_inherited():
            if guard.expect_heartbeat(stall_timeout + interval):
                loop.call_later(interval, beat)

    beat()


async def run_while_held(guard: _native.Guard, start: Callable[[], Awaitable[T]]) -> T:
    """Runs a job, and cancels it if the guard is lost. Returns only after the job has ended."""
    guard.check()
    job = _GuardedJob(guard, start)
    task = asyncio.ensure_future(job.run())
    watcher = asyncio.ensure_future(job.cancel_on_loss(task))
    ended = _TaskEnd(task)
    try:
        await ended
    finally:
        watcher.cancel()
    try:
        result = task.result()
    except asyncio.CancelledError as error:
        if ended.was_cancelled:
            raise
        guard.check()
        # Passing this on would silently end the task that runs the job.
        raise RuntimeError("the job raised CancelledError, but was not cancelled") from error
    if ended.was_cancelled:
        raise asyncio.CancelledError
    return result


class _TaskEnd(asyncio.Future[None]):
    """Completes with a task. A cancellation is recorded, and passed on to that task."""

    def __init__(self, task: asyncio.Future[Any]) -> None:
        super().__init__()
        self._task = task
        self.was_cancelled = False
        task.add_done_callback(lambda _: self.set_result(None))

    def cancel(self, msg: Any = None) -> bool:
        self.was_cancelled = True
        return self._task.cancel(msg)


class _GuardedJob(Generic[T]):
    """A job that is cancelled once if its lock is lost."""

    def __init__(self, guard: _native.Guard, start: Callable[[], Awaitable[T]]) -> None:
        self._guard = guard
        self._start = start
        self._is_cancelled_by_loss = False

    async def run(self) -> T:
        job = self._start()
        if not inspect.isawaitable(job):
            raise FunctionKindError(f"the job returned {job!r}: expected an `async def` function")
        return await self._step(_await(job))

    async def cancel_on_loss(self, task: asyncio.Future[T]) -> None:
        await wait(self._guard.lost())
        if not self._is_cancelled_by_loss:
            self._is_cancelled_by_loss = True
            task.cancel()

    @types.coroutine
    def _step(self, job: Coroutine[Any, Any, T]) -> Generator[Any, None, T]:
        """Checks the guard before each step, because after a stall the job may be woken first."""
        error: BaseException | None = None
        while True:
            try:
                awaited = job.send(None) if error is None else job.throw(error)
            except StopIteration as end:
                result: T = end.value
                return result
            try:
                yield awaited
                error = None
            except BaseException as thrown:
                error = thrown
                if isinstance(thrown, (GeneratorExit, asyncio.CancelledError)):
                    continue
            if not self._is_cancelled_by_loss and self._guard.is_lost():
                self._is_cancelled_by_loss = True
                error = asyncio.CancelledError()


async def _await(awaitable: Awaitable[T]) -> T:
    return await awaitable


class Opening(Coroutine[Any, Any, C]):
    """A coroutine whose result is a context manager. It can be awaited, or entered directly."""

    def __init__(self, coroutine: Coroutine[Any, Any, C]) -> None:
        self._coroutine = coroutine

    def __await__(self) -> Generator[Any, None, C]:
        return self._coroutine.__await__()

    def send(self, value: Any, /) -> Any:
        return self._coroutine.send(value)

    def throw(self, *exception: Any) -> Any:
        return self._coroutine.throw(*exception)

    def close(self) -> None:
        self._coroutine.close()

    async def __aenter__(self) -> C:
        self._opened = await self._coroutine
        return self._opened

    async def __aexit__(self, kind: Any, error: Any, traceback: Any) -> None:
        await self._opened.__aexit__(kind, error, traceback)


def opening(function: Callable[P, Coroutine[Any, Any, C]]) -> Callable[P, Opening[C]]:
    """Lets ``async with function()`` stand for ``async with await function()``."""

    @functools.wraps(function)
    def wrapper(*args: P.args, **kwargs: P.kwargs) -> Opening[C]:
        return Opening(function(*args, **kwargs))

    return wrapper
