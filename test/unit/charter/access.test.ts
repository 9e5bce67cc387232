import { generateKeyPairSync } from 'node:crypto';
import { describe, expect, it } from 'vitest';
import { charterFromToml } from '../../../node/cluster/charter-toml.ts';
import type { PublicAccessKey, SharedAccessKey } from '../../../protocol/charter/charter.ts';
import { encodeCharter, openCharter } from '../../../protocol/charter/document.ts';
import { genesisOf } from '../../../protocol/membership/genesis.ts';
import { rawPublicKey } from '../../../protocol/membership/pop-key.ts';

const operator = generateKeyPairSync('ed25519').privateKey;
const operatorKey = rawPublicKey(operator);
const genesis = genesisOf({ operatorKey, name: 'test', generation: 1 });
const keysOf = (line: string, id = 'films') => {
  const toml = `version = 1\nregions = ["eu"]\n[[sites]]\nid = "${id}"\nhosts = ["*"]\norigin = "http://o"\n${line}`;
  const charter = charterFromToml(toml, 'test', genesis, operator);
  const { charter: back } = openCharter(encodeCharter(charter, genesis, operator), operatorKey, genesis);
  return back.sites[0]?.accessKeys as readonly Partial<SharedAccessKey & PublicAccessKey>[] | undefined;
};

describe('Charter with access keys', () => {
  it('contains no secret if the site excludes PoPs', () => {
    const site = 'private = true\nallow = ["fra1"]';
    expect(keysOf(site)).toEqual([{ id: '1', publicKey: expect.any(Uint8Array) }]);
    expect(() => keysOf(`${site}\naccessKeys = [{ id = "a", secret = "${'ab'.repeat(32)}" }]`)).toThrow(
      /outside `allow`/,
    );
  });

  it('derives a stable secret for each site and key id', () => {
    const [next, old] = keysOf('private = true\naccessKeys = ["2026-11", "2026-08"]') ?? [];
    expect([next?.id, old?.id]).toEqual(['2026-11', '2026-08']);
    expect(next?.secret).toHaveLength(32);
    expect(next?.secret).not.toEqual(old?.secret);
    expect(keysOf('private = true\naccessKeys = ["2026-11"]')?.[0]).toEqual(next);
    expect(keysOf('private = true\naccessKeys = ["2026-11"]', 'music')?.[0]?.secret).not.toEqual(
      next?.secret,
    );
  });

  it('accepts explicit secrets, and adds a key to a private site without any', () => {
    const secret = 'cd'.repeat(40);
    const given = keysOf(`private = true\naccessKeys = [{ id = "a", secret = "${secret}" }]`);
    expect(given).toEqual([{ id: 'a', secret: new Uint8Array(Buffer.from(secret, 'hex')) }]);
    expect(keysOf('private = true')?.map(({ id }) => id)).toEqual(['1']);
    expect(keysOf('private = false')).toBeUndefined();
  });

  it.each([
    ['a duplicate id', '["a", "a"]'],
    ['an id that is not URL-safe', '["a&b"]'],
    ['a secret that is too short', '[{ id = "a", secret = "abcd" }]'],
    ['more than 16 keys', `[${Array.from({ length: 17 }, (_, at) => `"k${at}"`).join(', ')}]`],
  ])('rejects %s', (_, list) => {
    expect(() => keysOf(`private = true\naccessKeys = ${list}`)).toThrow(
      expect.objectContaining({ code: 'CHARTER_INVALID' }),
    );
  });
});
