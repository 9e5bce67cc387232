/** The members of `AbortSignal` that the edge uses. */
export interface Signal {
  readonly aborted: boolean;
  readonly reason: unknown;
  throwIfAborted(): void;
  addEventListener(type: 'abort', listener: () => void): void;
  removeEventListener(type: 'abort', listener: () => void): void;
}

/** A signal and its controller. An `AbortController` with its event would cost as much as parsing a request. */
export class Cancellation implements Signal {
  aborted = false;
  reason: unknown;
  /** A download may have thousands of listeners in its life, but most requests have one. */
  #first: (() => void) | undefined;
  #others: Set<() => void> | undefined;

  addEventListener(_type: 'abort', listener: () => void): void {
    if (this.aborted || listener === this.#first) return;
    if (this.#first || this.#others) this.#others = (this.#others ?? new Set<() => void>()).add(listener);
    else this.#first = listener;
  }

  removeEventListener(_type: 'abort', listener: () => void): void {
    if (listener === this.#first) this.#first = undefined;
    else this.#others?.delete(listener);
  }

  throwIfAborted(): void {
    if (this.aborted) throw this.reason;
  }

  abort(reason: unknown): void {
    if (this.aborted) return;
    this.aborted = true;
    this.reason = reason;
    this.#first?.();
    if (this.#others) for (const listener of this.#others) listener();
    this.#first = undefined;
    this.#others = undefined;
  }
}

/** Returns a signal for the functions of Node, which accept no other kind. */
export function nativeSignal(signal: Signal): AbortSignal {
  if (signal.aborted) return AbortSignal.abort(signal.reason);
  const controller = new AbortController();
  signal.addEventListener('abort', () => controller.abort(signal.reason));
  return controller.signal;
}
