import { generateKeyPairSync } from 'node:crypto';
import { describe, expect, it } from 'vitest';
import { accessWarnings } from '../../../../node/cluster/access-warnings.ts';
import { charterFromToml } from '../../../../node/cluster/charter-toml.ts';
import type {
  Charter,
  PublicAccessKey,
  SharedAccessKey,
} from '../../../../protocol/cluster/charter/charter.ts';
import { encodeCharter, openCharter } from '../../../../protocol/cluster/charter/document.ts';
import { genesisOf } from '../../../../protocol/cluster/membership/genesis.ts';
import { rawPublicKey } from '../../../../protocol/cluster/membership/pop-key.ts';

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
  it('derives no secret if the site excludes PoPs', () => {
    const site = 'private = true\nallow = ["fra1"]';
    expect(keysOf(site)).toEqual([{ id: '1', publicKey: expect.any(Uint8Array) }]);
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

describe('Signing a site with `allow` again', () => {
  const sign = (lines: string, previous?: Charter) => {
    const site = `[[sites]]\nid = "films"\nhosts = ["*"]\norigin = "http://o"\nprivate = true\n${lines}`;
    const charter = charterFromToml(
      `version = 1\nregions = ["eu"]\n${site}`,
      'test',
      genesis,
      operator,
      previous,
    );
    return { charter, keys: charter.sites[0]!.accessKeys!, warnings: accessWarnings(charter, previous) };
  };
  const ALLOW = 'allow = ["fra1"]';
  const open = sign('');
  /** The first release derived a secret whatever `allow` said. */
  const first = { ...open.charter, sites: [{ ...open.charter.sites[0]!, allow: ['fra1'] }] };

  it('keeps the secret of the first release until it is removed, and says why to remove it', () => {
    const again = sign(ALLOW, first);
    expect(again.keys).toEqual(open.keys);
    expect(again.warnings).toEqual([
      expect.stringMatching(/key 1 is a shared secret.*\["2", …\].*Remove "1"/),
    ]);

    const rotated = sign(`${ALLOW}\naccessKeys = ["2", "1"]`, again.charter);
    expect(rotated.keys).toEqual([{ id: '2', publicKey: expect.any(Uint8Array) }, ...open.keys]);
    expect(rotated.warnings).toEqual([expect.not.stringContaining('new name')]);

    const removed = sign(`${ALLOW}\naccessKeys = ["2"]`, rotated.charter);
    expect(removed).toMatchObject({ keys: [rotated.keys[0]], warnings: [] });
  });

  it('replaces a secret that all PoPs were allowed to know, with a warning', () => {
    const { keys, warnings } = sign(ALLOW, open.charter);
    expect(keys).toEqual([{ id: '1', publicKey: expect.any(Uint8Array) }]);
    expect(warnings).toEqual([expect.stringContaining('will be refused')]);
  });

  it('accepts a stated secret with a warning', () => {
    const { keys, warnings } = sign(`${ALLOW}\naccessKeys = [{ id = "k", secret = "${'ab'.repeat(32)}" }]`);
    expect(keys).toEqual([{ id: 'k', secret: new Uint8Array(32).fill(0xab) }]);
    expect(warnings).toEqual([expect.stringContaining('outside `allow`')]);
  });
});
