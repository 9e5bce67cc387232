import { createCipheriv } from 'node:crypto';
import type { Group } from './crowd.ts';

const SHIFT_MAX = 64 * 1024;
/** Bytes that do not compress, and are the same in every process. Each body is a part of them. */
const NOISE = createCipheriv('aes-128-ctr', Buffer.alloc(16), Buffer.alloc(16)).update(
  Buffer.alloc(13_000_000),
);

export const EVENTS = ['data: first\n\n', 'data: last\n\n'] as const;

export const pathOf = ({ wants, fileBytes }: Group, id: number): string =>
  `/${wants}/${fileBytes}/${id}${wants === 'files' ? '.bin' : ''}`;

export function bodyOf(path: string): Buffer {
  const [, wants, size = '', id = ''] = path.split('/');
  if (wants === 'events') return Buffer.from(EVENTS.join(''));
  const start = Number.parseInt(id, 10) % SHIFT_MAX;
  return NOISE.subarray(start, start + Number(size));
}
