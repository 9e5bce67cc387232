import type { Replica } from '../../protocol/core/replica.ts';

export type Metadata = Partial<Pick<Replica, 'status' | 'headers'>>;

/** Replica metadata that a PoP must not accept from a peer. */
export const HOSTILE_METADATA: Readonly<Record<string, Metadata>> = {
  'a character beyond Latin-1': { headers: [['x-title', '€']] },
  'a line break in a value': { headers: [['x-title', 'a\r\nSet-Cookie: evil=1']] },
  'a space in a name': { headers: [['x title', 'a']] },
  'a pseudo-header': { headers: [[':status', '200']] },
  'status 0': { status: 0 },
  'status 100': { status: 100 },
  'status 304': { status: 304 },
  '900 KB of fields': { headers: Array.from({ length: 100 }, (_, n) => [`x-${n}`, 'a'.repeat(9_000)]) },
  'framing of its own': { headers: [['transfer-encoding', 'chunked']] },
  'a length of its own': { headers: [['content-length', '5']] },
  'a name in capitals': { headers: [['Transfer-Encoding', 'chunked']] },
  'a cookie': { headers: [['set-cookie', 'evil=1']] },
};
