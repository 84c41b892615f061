"""Which watches end with a client's `close()`, or with a `with` block.

A `with` block around one job must not end the watch with which another thread keeps a copy: that watch's loop would end without an
error, and the copy would keep revoked grants. So a block ends all watches only if it began with the life of the client. A later
block ends the watches of its own code, and of the tasks that this code has started.
"""

import asyncio
import os
import threading
import weakref
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar

from ._endpoints import LOG


class Watch:
    """Lets any thread end one watch, and warns if somebody was reading it."""

    def __init__(self, interrupt: Callable[[], None]) -> None:
        self._interrupt = interrupt
        self.has_ended = self._was_read = False
        self._reading_pid: int | None = None
        # At most one. Either of two threads may pop it.
        self._unreported_causes: list[str] = []

    @property
    def is_reading(self) -> bool:
        """Whether a reader waits for a change. A fork loses the parent's readers."""
        return self._reading_pid == os.getpid()

    @contextmanager
    def reading(self) -> Iterator[None]:
        """Surrounds each wait for a change. A reader who was busy when the watch ended causes the warning on returning."""
        self._was_read, self._reading_pid = True, os.getpid()
        try:
            yield
        finally:
            self._reading_pid = None
            self._report()

    def end(self, cause: str | None = None) -> None:
        """Without a cause, the application has closed this very watch, and needs no warning."""
        if self.has_ended:
            return
        self.has_ended = True
        if cause and self._was_read:
            self._unreported_causes.append(cause)
        if self.is_reading:
            self._report()
        self._interrupt()

    def _report(self) -> None:
        with suppress(IndexError):
            cause = self._unreported_causes.pop()
            LOG.warning("%s has ended a watch that was being read; give a lasting watch a client of its own", cause)


class _WatchSet:
    """Holds its watches weakly. Unlike a WeakSet, it may change while another thread goes through it."""

    def __init__(self) -> None:
        self._references: set[weakref.ref[Watch]] = set()

    def add(self, watch: Watch) -> None:
        self._references.add(weakref.ref(watch, self._references.discard))

    def end(self, cause: str) -> None:
        for reference in self._references.copy():
            if watch := reference():
                watch.end(cause)


class _Block:
    """An open `with` block, and the watches that end with it."""

    def __init__(self, watches: _WatchSet) -> None:
        self.watches, self.owner, self.is_open = watches, _caller(), True


def _caller() -> tuple[int, object]:
    """The current thread, and its task if it runs one."""
    try:
        return threading.get_ident(), asyncio.current_task()
    except RuntimeError:
        return threading.get_ident(), None


# A task inherits these from the code that starts it. A block may end in another context, so some of these may have ended.
_surrounding_blocks: ContextVar[tuple[_Block, ...]] = ContextVar("surrounding_blocks", default=())
# A block ends through `close()`, which a subclass may override. This tells `close()` whose block is ending, and what ends with it.
_ending_block: ContextVar[tuple[Watches, _WatchSet] | None] = ContextVar("ending_block", default=None)


class Watches:
    """The watches of one client. Those of a derived client belong to the original client too."""

    def __init__(self, original: Watches | None = None) -> None:
        self._original, self._all, self._is_used = original, _WatchSet(), False
        self._blocks: list[_Block] = []

    def __reduce__(self) -> tuple[type, tuple[Watches | None]]:
        """A pickled client has no watches."""
        return type(self), (self._original,)

    def derived(self) -> Watches:
        return Watches(self._original or self)

    def record_use(self) -> None:
        (self._original or self)._is_used = True

    def add(self, watch: Watch) -> None:
        self._all.add(watch)
        for block in _surrounding_blocks.get():
            if block in self._blocks:
                block.watches.add(watch)
        if self._original:
            self._original.add(watch)

    def enter_block(self) -> None:
        if not self._original:
            was_used, self._is_used = self._is_used, True
            self._blocks.append(block := _Block(_WatchSet() if was_used else self._all))
            _surrounding_blocks.set((*(it for it in _surrounding_blocks.get() if it.is_open), block))

    @contextmanager
    def leaving_block(self) -> Iterator[None]:
        """Surrounds the call of `close()` at the end of a block."""
        outer = _ending_block.get()
        _ending_block.set((self, self._pop_block()))
        try:
            yield
        finally:
            _ending_block.set(outer)

    def _pop_block(self) -> _WatchSet:
        """The caller's innermost block, or else the newest: FastAPI and pytest may leave a block in another thread or task."""
        while blocks := self._blocks[::-1]:
            block = next((it for it in blocks if it.owner == _caller()), blocks[0])
            with suppress(ValueError):
                self._blocks.remove(block)
                block.is_open = False
                return block.watches
        return self._all

    def end(self) -> None:
        ending = _ending_block.get()
        if ending and ending[0] is self:
            ending[1].end("the end of a `with` block")
        else:
            self._all.end("close() of a client")
