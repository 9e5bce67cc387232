import type { PeerUse } from '../cache/cluster.ts';

/** The behavior of a fill, which follows from its purpose. */
export interface PurposeTraits {
  readonly peers: PeerUse | 'never';
  /** The only status that may be stored, so that an error cannot replace a response. `same` is that of the stored one. */
  readonly status: 'any' | 200 | 'same';
  /** `head` requests only the start of a large file, and `whole` prevents slicing. `same` follows the stored response. */
  readonly extent: 'by-size' | 'head' | 'whole' | 'same';
  /** `join` shares a fill in progress. `restart` starts a new one, which later requests join. `off` shares nothing. */
  readonly collapsing: 'join' | 'restart' | 'off';
  /** Whether all slices of the file will follow, so that they are requested ahead. */
  readonly isBulk: boolean;
}

const row = (
  peers: PurposeTraits['peers'],
  status: PurposeTraits['status'],
  extent: PurposeTraits['extent'],
  collapsing: PurposeTraits['collapsing'],
  isBulk = false,
): PurposeTraits => ({ peers, status, extent, collapsing, isBulk });

/** The reasons to fetch into the store. */
export const PURPOSES = {
  /** A client waits for a response that is missing or stale, or for the slices of a range. */
  client: row('if-faster', 'any', 'by-size', 'join'),
  /** A client waits for all slices of a file. */
  download: row('if-faster', 'any', 'by-size', 'join', true),
  /** A personal request would read the replica of a peer. The origin is not asked, so no other request may depend on it. */
  holders: row('if-faster', 'any', 'by-size', 'off'),
  /** A client waits for a range of an unknown file. One byte must not cost a file, and an error may be due to the range. */
  range: row('if-faster', 200, 'head', 'join'),
  /** A client waits for a range past the known end of a file, which a fill in progress may not have either. */
  growth: row('never', 200, 'head', 'restart'),
  /** A manifest is wanted only if a PoP has it, as for a client that resolves a tag with HEAD. */
  resolution: row('if-faster', 200, 'by-size', 'join'),
  /** A client has got a stale response, or the answer to its HEAD for a tag, and does not wait. */
  revalidation: row('never', 'any', 'by-size', 'join'),
  /** The response to a request that was passed on is already arriving, and may be stored. */
  passed: row('never', 'any', 'whole', 'restart'),
  /** A client is about to request this part of a page, stream or package. */
  part: row('if-faster', 200, 'by-size', 'join'),
  /** Proactive replication. It may be too early or lack a header of the clients, so its error must not reach them. */
  copy: row('preferred', 200, 'by-size', 'join', true),
  /** Clients will want the file within seconds, here and at other PoPs: a segment of a stream, or a file in a burst. */
  imminent: row('preferred', 200, 'by-size', 'join'),
  /** The file comes next in the request sequence of an earlier visit. */
  sequence: row('preferred', 200, 'by-size', 'join'),
  /**
   * A watched index names a new file. If its URL has its hash, it is fetched even if the origin authorizes each client.
   */
  published: row('preferred', 200, 'by-size', 'join', true),
  /** An operator has listed the file. */
  release: row('preferred', 200, 'by-size', 'join', true),
  /** All PoPs want the file after a purge, and the origin should send it once. */
  warming: row('preferred', 200, 'by-size', 'join', true),
  /** A response is about to expire, and the parent revalidates it for all PoPs. */
  refresh: row('younger', 'same', 'by-size', 'join'),
  /** The present response is needed: by the parent of a refresh, for a live playlist, or for the metadata of a package. */
  renewal: row('never', 'same', 'by-size', 'join'),
  /** A client may join ranges of a partly stored file. The parent is asked if this PoP has no way to the origin. */
  joining: row('if-faster', 'same', 'by-size', 'join'),
  /** Another address wants a response that only a preset lets Presage share. */
  outsider: row('younger', 'same', 'by-size', 'join'),
  /** A peer has found a file missing at the origin. A fill in progress may be waiting for that peer. */
  removal: row('never', 'same', 'same', 'off'),
  /** A watched index is checked for new files. */
  index: row('never', 'same', 'by-size', 'off'),
  /** A replica from a peer is compared with the origin. */
  audit: row('never', 'same', 'same', 'off'),
  /** A request with unknown headers got `model`. One without them may get the same body, which all PoPs can then have. */
  commonVariant: row('never', 'same', 'same', 'off'),
} as const satisfies Record<string, PurposeTraits>;

export type Purpose = keyof typeof PURPOSES;
