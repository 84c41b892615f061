"""Daemon threads for blocking work, and what gevent changes about them.

A ThreadPoolExecutor would keep the process from ending beside a frozen node, and would have no threads after a fork.
"""

import contextvars
import os
import queue
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

_IDLE_SECONDS = 10
# The inbox of each idle thread, by process id. Starting a thread costs as much as a check.
_idle: dict[int, list[queue.SimpleQueue[Callable[[], None]]]] = {}


def _is_patched_by_gevent(module: str) -> bool:
    return "gevent.monkey" in sys.modules and bool(sys.modules["gevent.monkey"].is_module_patched(module))


def _grpc_yields_to_gevent() -> bool:
    """Whether the application has called gRPC's `init_gevent()`."""
    return bool(getattr(sys.modules.get("grpc._cython.cygrpc"), "g_gevent_activated", False))


def is_green() -> bool:
    """Whether the application runs in greenlets."""
    if "gevent" not in sys.modules and "eventlet" not in sys.modules:
        return False
    has_eventlet = "eventlet.patcher" in sys.modules and sys.modules["eventlet.patcher"].is_monkey_patched("thread")
    return has_eventlet or any(map(_is_patched_by_gevent, ("threading", "queue"))) or _grpc_yields_to_gevent()


def grpc_blocks_gevent() -> bool:
    return _is_patched_by_gevent("socket") and not _grpc_yields_to_gevent()


def can_overlap_calls() -> bool:
    """Whether the caller runs on while another thread waits in gRPC."""
    return not is_green() or _is_patched_by_gevent("threading") and _grpc_yields_to_gevent()


def new_inbox() -> queue.Queue[Any] | queue.SimpleQueue[Any]:
    return queue.Queue() if is_green() else queue.SimpleQueue()


def spawn(work: Callable[[], None]) -> bool:
    """Runs `work` in another thread, with the caller's context variables, which tracing needs. False if there is no thread."""
    # Python may refuse new threads, gRPC's too, as soon as the main thread has ended.
    if sys.is_finalizing() or not threading.main_thread().is_alive():
        return False
    work = partial(contextvars.copy_context().run, work)
    if not is_green():
        with suppress(IndexError):
            _idle.setdefault(os.getpid(), []).pop().put(work)
            return True
        inbox: queue.SimpleQueue[Callable[[], None]] = queue.SimpleQueue()
        inbox.put(work)
        work = partial(_serve, inbox)
    try:
        threading.Thread(target=work, name="quorate-client", daemon=True).start()
    except RuntimeError:
        return False
    return True


def _serve(inbox: queue.SimpleQueue[Callable[[], None]]) -> None:
    idle = _idle[os.getpid()]
    while True:
        try:
            inbox.get(timeout=_IDLE_SECONDS)()
            idle.append(inbox)
        except queue.Empty:
            # If `spawn` has just taken the inbox, work is about to arrive.
            with suppress(ValueError):
                idle.remove(inbox)
                return
