/** Time that a file stays open after its last use, ms. The request for the next chunk usually follows immediately. */
const LINGER_MS = 1_000;

interface Shared<F> {
  readonly opening: Promise<F>;
  users: number;
  closing: NodeJS.Timeout | undefined;
}

/** Open files that several requests use at the same time. */
export class SharedFiles<F extends { close(): Promise<void> }> {
  readonly #files = new Map<string, Shared<F>>();

  /** Calls `work` with the named file, opening it first if necessary. */
  async use<T>(name: string, open: () => Promise<F>, work: (file: F) => Promise<T>): Promise<T> {
    const known = this.#files.get(name);
    const shared = known ?? { opening: open(), users: 0, closing: undefined };
    if (!known) {
      this.#files.set(name, shared);
      shared.opening.catch(() => this.#files.delete(name));
    }
    clearTimeout(shared.closing);
    shared.users += 1;
    try {
      return await work(await shared.opening);
    } finally {
      shared.users -= 1;
      if (shared.users === 0) shared.closing = setTimeout(() => this.#close(name, shared), LINGER_MS);
    }
  }

  /** The file of that name if it is open. */
  get(name: string): Promise<F> | undefined {
    return this.#files.get(name)?.opening;
  }

  #close(name: string, shared: Shared<F>): void {
    if (this.#files.get(name) === shared) this.#files.delete(name);
    shared.opening.then((file) => file.close()).catch(() => undefined);
  }
}
