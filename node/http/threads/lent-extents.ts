// An extent travels to an HTTP thread as the number of its open file. The main thread holds the file until the thread has
// answered or exited, and reads for it whatever is no longer in the page cache.
import { codeOf, type ErrorCode, PresageError } from '../../../protocol/core/errors.ts';
import { Extent } from '../../../protocol/core/ports/extents.ts';
import { OpenFile } from '../../platform/open-file.ts';
import { type Patience, writeExtent } from '../delivery/writing.ts';
import type { HttpResponse } from '../messages/messages.ts';
import type { Transit } from '../messages/transit.ts';
import type { LentExtent, Link } from './link.ts';

/** Returns the channel for the extents of a response. It outlasts that of the response. */
const channelFor = (response: number): number => response + 2 ** 48;

const failureOf = (code: ErrorCode | undefined) => code && new PresageError(code);

/** Runs in the main thread. */
export function lendExtent(link: Link, response: number, transit: Transit): void {
  const { file, position, length } = transit.extent;
  const channel = channelFor(response);
  link.channels.set(channel, (frame) => {
    if (frame[0] === 'load') {
      transit.load(frame[2], frame[3]).then(
        (bytes) => link.send(['data', channel, link.copy(bytes)]),
        (failure) => link.send(['unreadable', channel, codeOf(failure)]),
      );
      return;
    }
    link.channels.delete(channel);
    if (frame[0] === 'taken') transit.advance(frame[2]);
    transit.end(frame[0] === 'taken' ? failureOf(frame[3]) : undefined);
  });
  link.send(['extent', response, { ...file.lend(), position, length }]);
}

/** Gives back an extent whose client has left. */
export const declineExtent = (link: Link, response: number): void =>
  link.send(['taken', channelFor(response), 0, undefined]);

/** Writes an extent of a file that the main thread keeps open to its client. Runs in an HTTP thread. */
export async function writeLentExtent(
  link: Link,
  [responseChannel, response]: readonly [number, HttpResponse],
  { fd, stamp, markUnverified, position, length }: LentExtent,
  patience: Patience,
): Promise<void> {
  const channel = channelFor(responseChannel);
  const load = (from: number, count: number) =>
    new Promise<Uint8Array>((resolve, reject) => {
      link.channels.set(channel, (frame) => {
        link.channels.delete(channel);
        if (frame[0] === 'data') resolve(frame[2]);
        else reject(failureOf(frame[0] === 'unreadable' ? frame[2] : 'CANCELLED'));
      });
      link.send(['load', channel, from, count]);
    });
  const file = new OpenFile(fd, { stamp, markUnverified, load, close: () => undefined });
  const { bytes, failure } = await writeExtent(response, new Extent(file, position, length), patience);
  file.release();
  link.send(['taken', channel, bytes, failure === undefined ? undefined : codeOf(failure)]);
}
