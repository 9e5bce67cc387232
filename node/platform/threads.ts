import { extname } from 'node:path';
import { setFlagsFromString } from 'node:v8';
import { parentPort, type Transferable, Worker } from 'node:worker_threads';
import * as Comlink from 'comlink';
import nodeEndpoint from 'comlink/dist/esm/node-adapter.mjs';
import { type ErrorCode, PresageError } from '../../protocol/core/errors.ts';
import type { Remote, Thread } from '../../protocol/core/ports/threads.ts';

/** Space for new objects. By default, V8 lets it grow to 128 MB of resident memory in every busy thread. */
const YOUNG_MB = 24;
/** Least size of each half of it. It cannot grow while that of the main thread is at its limit: see `tuneHeaps`. */
const SEMI_SPACE_MB = 4;

// Comlink passes on only the message of an error. Both threads must load this module, so that it keeps its code.
const thrown = Comlink.transferHandlers.get('throw')!;
Comlink.transferHandlers.set('throw', {
  canHandle: thrown.canHandle,
  serialize(wrapped: { value: unknown }) {
    const { value } = wrapped;
    return value instanceof PresageError
      ? [{ code: value.code, message: value.message }, []]
      : thrown.serialize(wrapped);
  },
  deserialize(sent: { code?: ErrorCode; message?: string }) {
    if (sent.code) throw new PresageError(sent.code, sent.message);
    return thrown.deserialize(sent);
  },
});

/** The other end of `startThread`. Does nothing in the main thread. */
export function exposeThread(create: () => object): void {
  if (parentPort) Comlink.expose(create(), nodeEndpoint(parentPort));
}

export interface ThreadOptions {
  /** Maximum heap size, MiB. */
  readonly heapMb: number;
  /** The worker's `workerData`. */
  readonly data?: unknown;
  /** The ports in `data`. */
  readonly transfer?: Transferable[];
}

/**
 * Starts the script `name` in a worker thread. `caller` is the caller's `import.meta.url`. The script is in the same
 * folder and has the same extension: `.ts` in the repository, `.js` in the built package.
 */
export function startThread<T extends object>(
  caller: string,
  name: string,
  { heapMb, data, transfer = [] }: ThreadOptions,
): Thread<T> {
  setFlagsFromString(`--min-semi-space-size=${SEMI_SPACE_MB}`);
  const worker = new Worker(new URL(`${name}${extname(caller)}`, caller), {
    resourceLimits: { maxOldGenerationSizeMb: heapMb, maxYoungGenerationSizeMb: YOUNG_MB },
    workerData: data,
    transferList: transfer,
  });
  // Comlink never settles the calls of a thread that has exited, so this list rejects them. `Promise.race` with `died`
  // would leak the result of every call.
  const pending = new Set<(error: PresageError) => void>();
  let dead: PresageError | undefined;
  const died = new Promise<never>((_, reject) => {
    let cause: unknown;
    worker.once('error', (error) => {
      cause = error;
    });
    worker.once('exit', (code) => {
      const reason = cause instanceof Error ? cause.message : `exit code ${code}`;
      dead = new PresageError('WORKER_FAILED', `thread ${name} exited: ${reason}`, {}, cause);
      for (const fail of pending) fail(dead);
      pending.clear();
      reject(dead);
    });
  });
  // Callers need not wait for `died`: without this, an exit would be an unhandled rejection.
  died.catch(() => undefined);
  const endpoint = Comlink.wrap<object>(nodeEndpoint(worker));
  const call = (method: PropertyKey, args: unknown[]): Promise<unknown> =>
    new Promise((resolve, reject) => {
      if (dead) {
        reject(dead);
        return;
      }
      pending.add(reject);
      const remoteMethod = endpoint[method as keyof typeof endpoint] as (
        ...args: unknown[]
      ) => Promise<unknown>;
      remoteMethod(...args)
        .then(resolve, reject)
        .finally(() => pending.delete(reject));
    });
  const remote = new Proxy(Object.create(null) as Remote<T>, {
    // With a `then` method, `await` would treat the proxy as a promise.
    get: (_, method) => (method === 'then' ? undefined : (...args: unknown[]) => call(method, args)),
  });
  return {
    remote,
    died,
    async terminate() {
      await worker.terminate();
    },
  };
}
