/** The topics of a4e6b54. Unlike stream protocols, the identify protocol of libp2p does not list them. */
const TOPICS = [
  'agree/2',
  'announcement/1',
  'catalogue/1',
  'notices/1',
  'report/1',
  'rising/1',
  'signal/1',
  'summary/1',
];

/** The protocols of 429bf85 that still mean the same. Others, such as `agree-sync/1`, changed under the same id. */
const UNCHANGED = ['/presage/peers/1', '/presage/pulse/1'];

/**
 * Returns the profile of a PoP that speaks only `/presage/admit/1`, from the stream protocols that it lists for the
 * identify protocol. Both 429bf85 and a4e6b54 call themselves 0.1.0; only the second one has notices.
 */
export function profileBeforeAdmit2(identified: readonly string[]): {
  release: string;
  protocols: string[];
  features: string[];
} {
  const streams = identified.filter((id) => id.startsWith('/presage/'));
  const protocols = streams.includes('/presage/notices/1')
    ? [...streams, ...TOPICS]
    : streams.filter((id) => UNCHANGED.includes(id));
  return { release: '0.1.0', protocols, features: [] };
}
