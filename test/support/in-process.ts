import type { Remote } from '../../protocol/core/ports/threads.ts';

/** Wraps an object of this thread in the interface of a worker, for tests with virtual time. */
export function inProcess<T extends object>(object: T): Remote<T> {
  return new Proxy(Object.create(null) as Remote<T>, {
    get: (_, name) => {
      if (name === 'then') return undefined;
      const method = object[name as keyof T] as (...args: unknown[]) => unknown;
      return async (...args: unknown[]) => method.apply(object, args);
    },
  });
}
