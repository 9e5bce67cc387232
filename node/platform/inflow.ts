import type { Socket } from 'node:net';

interface ReadingSocket extends Socket {
  readonly _handle?: { readonly reading?: boolean; readStop?(): number; readStart?(): number } | null;
}

/** The sockets whose reads can be held back. Each thread has its own, and keeps none unless its memory is measured. */
const sockets = new Set<ReadingSocket>();
/** Set during a hold. */
let held: Set<ReadingSocket> | undefined;
let meter: ((bytes: number) => void) | undefined;

/** Sets the function that learns the length of each read. Readers would report it too late, because streams read ahead. */
export function meterReads(count: (bytes: number) => void): void {
  meter = count;
}

/** Call it after each read. A socket that has been opened or resumed during a hold stops here. */
export function countRead(socket: Socket, bytes: number): void {
  meter?.(bytes);
  hold(socket);
}

function hold(socket: ReadingSocket): void {
  if (!held || !socket._handle?.reading) return;
  socket._handle.readStop?.();
  held.add(socket);
}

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
  const stopped = new Set<ReadingSocket>();
  held = stopped;
  for (const socket of sockets) hold(socket);
  return () => {
    held = undefined;
    for (const { _handle } of stopped) if (_handle?.reading) _handle.readStart?.();
  };
}
