// Listens to abort signals. Many calls may share a signal, and Node warns of a leak beyond ten listeners: so they share one.

const callbacks = new WeakMap<AbortSignal, Set<() => void>>();

function notify(this: AbortSignal): void {
  for (const callback of callbacks.get(this) ?? []) callback();
}

/** Calls `callback` when the signal aborts, or at once if it has. Returns a function that stops listening. */
export function onAbort(signal: AbortSignal, callback: () => void): () => void {
  const waiting = callbacks.get(signal) ?? new Set();
  callbacks.set(signal, waiting.add(callback));
  signal.addEventListener('abort', notify);
  if (signal.aborted) callback();
  return () => {
    waiting.delete(callback);
    if (waiting.size === 0) signal.removeEventListener('abort', notify);
  };
}
