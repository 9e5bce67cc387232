import { isDeepStrictEqual } from 'node:util';
import type { AccessKey, Charter, Site } from '../../protocol/cluster/charter/charter.ts';

/** Returns what the operator should know about the access keys of a charter that replaces `previous`. */
export function accessWarnings(charter: Charter, previous: Charter | undefined): string[] {
  return charter.sites.flatMap((site) => {
    const before = previous?.sites.find(({ id }) => id === site.id)?.accessKeys ?? [];
    return (site.accessKeys ?? []).flatMap((key) => {
      const old = before.find(({ id }) => id === key.id);
      return [
        ...('secret' in key && !site.allow.includes('*') ? [exposed(site, key)] : []),
        ...(old && !isDeepStrictEqual(old, key) ? [replaced(site, key)] : []),
      ];
    });
  });
}

function exposed({ id: site, accessKeys = [] }: Site, { id }: AccessKey): string {
  const ids = accessKeys.map((key) => key.id);
  let unused = 2;
  while (ids.includes(String(unused))) unused += 1;
  const first = accessKeys[0] && 'publicKey' in accessKeys[0];
  const addition = first
    ? ''
    : `Put a new name first in \`accessKeys\`, as in ["${unused}", …], to sign with an Ed25519 key, which PoPs can check but not use. Keep "${id}" in the list for now. `;
  return (
    `site ${site}: the access key ${id} is a shared secret. Its URLs and tokens remain valid, but every PoP can read ` +
    `it and create access, also those outside \`allow\`. ${addition}Remove "${id}" once its URLs and tokens have expired.`
  );
}

const replaced = ({ id: site }: Site, { id }: AccessKey): string =>
  `site ${site}: the access key ${id} differs from that of the previous charter. URLs and tokens that the previous ` +
  'key signed will be refused.';
