import type { Socket } from 'node:net';

interface ReadingSocket extends Socket {
  readonly _handle?: { readonly reading?: boolean; readStop?(): number; readStart?(): number } | null;
}

/** The sockets whose reads can be held back. Each thread has its own, and keeps none unless its memory is measured. */
const sockets = new Set<ReadingSocket>();
let meter: ((bytes: number) => void) | undefined;

/** Sets the function that learns the length of each read. Readers would report it too late, because streams read ahead. */
export function meterReads(count: (bytes: number) => void): void {
  meter = count;
}

export const countRead = (bytes: number): void => meter?.(bytes);

/** Lets `holdReads` stop a socket, until that closes or the result is called. */
export function trackReads(socket: Socket): () => void {
  const forget = (): void => void sockets.delete(socket);
  if (meter) sockets.add(socket.on('close', forget));
  return forget;
}

/**
 * Leaves arriving bytes with the kernel until the result is called. It works below `pause` and `resume`, so it neither
 * depends on the owner of a socket, nor resumes one that its owner has paused.
 */
export function holdReads(): () => void {
  const held = [...sockets].filter(({ _handle }) => _handle?.reading);
  for (const { _handle } of held) _handle?.readStop?.();
  return () => {
    for (const { _handle } of held) if (_handle?.reading) _handle.readStart?.();
  };
}
