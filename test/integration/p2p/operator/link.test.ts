import { randomBytes } from 'node:crypto';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { dialCluster } from '../../../../node/p2p/operator/connect.ts';
import type { Credentials } from '../../../../node/p2p/operator/link.ts';
import {
  NOTHING,
  operatorCall,
  REVOKE_CALL,
  SURVEY_CALL,
} from '../../../../protocol/admin/operator/calls.ts';
import { OperatorHandler } from '../../../../protocol/admin/operator/handler.ts';
import { OrderVerifier, signOrder } from '../../../../protocol/admin/operator/orders.ts';
import { issueDelegation } from '../../../../protocol/cluster/membership/delegation.ts';
import { popIdOf } from '../../../../protocol/cluster/membership/pop-key.ts';
import { opaque } from '../../../../protocol/core/wire/codec.ts';
import { certify, createOperator, newKey, startPop, type TestPop, until } from '../network/cluster.ts';

const ECHO = operatorCall({ name: 'echo', role: 'charter', request: opaque(1e6), reply: opaque(1e6) });

const operator = createOperator();
const { genesis } = operator;
const root: Credentials = { key: operator.key, operatorKey: operator.cluster.operatorKey, genesis };

function charterKey(expiry: number): Credentials {
  const key = newKey();
  const delegation = issueDelegation({ key: popIdOf(key), name: 'ci', expiry }, genesis, operator.key);
  return { ...root, key, delegation };
}

describe("The operator's connection", () => {
  const pops = new Map<string, { network: TestPop; signed: Uint8Array }>();
  const addressesOf = (name: string) =>
    (pops.get(name)?.network.addresses() ?? []).map((address) => address.replace(/\/p2p\/.*/, ''));
  const connect = (credentials: Credentials) => dialCluster(credentials, addressesOf('entry'));

  async function start(name: string, expiry = Date.now() + 3_600_000) {
    const privateKey = newKey();
    const signed = certify(operator, privateKey, { name, expiry, notBefore: 1 });
    const operatorHandler = new OperatorHandler();
    operatorHandler.handle(ECHO, (request) => request);
    operatorHandler.handle(REVOKE_CALL, () => undefined);
    operatorHandler.handle(SURVEY_CALL, () => ({
      pops: [...new Set([name, ...pops.keys()])].map((one) => ({
        signed: pops.get(one)!.signed,
        addresses: one === 'hidden' ? [] : addressesOf(one),
        release: '1.0.0',
        features: [],
      })),
      revocations: undefined,
    }));
    const bootstrap = name === 'hidden' ? addressesOf('entry') : [];
    const options = {
      privateKey,
      certificate: signed,
      bootstrap,
      ...(name !== 'old' && { operatorHandler }),
    };
    pops.set(name, { network: await startPop(operator, options), signed });
  }

  beforeAll(async () => {
    await start('entry');
    await Promise.all([start('hidden'), start('expired', 2), start('old')]);
    await until('two PoPs are connected', () => pops.get('entry')?.network.peers.connected().length === 1);
  });
  afterAll(() => Promise.all([...pops.values()].map(({ network }) => network.close())));

  it('reaches an expired PoP, and one that only its peers can dial', async () => {
    const link = await connect(root);
    const large = new Uint8Array(randomBytes(600_000));
    const answers = await link.callAll(ECHO, large).finally(() => link.close());
    const outcomes = answers.map((one) => [
      one.pop.name,
      one.error?.code ?? Buffer.compare(large, 'reply' in one ? one.reply : large),
    ]);
    expect(Object.fromEntries(outcomes)).toEqual({
      entry: 0,
      expired: 0,
      hidden: 0,
      old: 'PEER_INCOMPATIBLE',
    });
  });

  it('lets a charter key make only the calls that are meant for it', async () => {
    const link = await connect(charterKey(Date.now() + 3_600_000));
    const [entry] = link.pops;
    const unknown = operatorCall({ name: 'unknown', role: 'charter', request: NOTHING, reply: NOTHING });
    await expect(link.call(entry!, ECHO, Uint8Array.of(1))).resolves.toEqual(Uint8Array.of(1));
    await expect(link.call(entry!, REVOKE_CALL, Uint8Array.of(1))).rejects.toThrow('needs operator.key');
    await expect(link.call(entry!, unknown, undefined)).rejects.toMatchObject({ code: 'PEER_INCOMPATIBLE' });
    await link.close();
  });

  it.each([
    ['another key', () => ({ ...root, key: newKey() }), 'not that of'],
    ['an expired charter key', () => charterKey(1), 'expired at'],
    ['the delegation of another key', () => ({ ...charterKey(8e15), key: newKey() }), 'not that of'],
  ])('refuses %s', async (_, credentials, message) => {
    await expect(connect(credentials())).rejects.toMatchObject({
      code: 'OPERATOR_REFUSED',
      message: expect.stringContaining(message),
    });
  });
});

describe('An order that a peer passes on', () => {
  const self = popIdOf(newKey());
  const order = { target: self, name: 'echo', request: new Uint8Array(), at: 1e9, nonce: new Uint8Array(8) };
  const none = new Uint8Array();

  it('is valid once, for one PoP, and for a short time', () => {
    const verifier = new OrderVerifier({ ...root, self, isRevoked: () => false });
    const signed = signOrder(order, genesis, operator.key);
    expect(() => verifier.openForwarded(none, signed, 2e9)).toThrow('clocks');
    expect(verifier.openForwarded(none, signed, 1e9)[0]).toEqual(order);
    expect(() => verifier.openForwarded(none, signed, 1e9)).toThrow('repeated');
    const other = signOrder({ ...order, target: popIdOf(newKey()) }, genesis, operator.key);
    expect(() => verifier.openForwarded(none, other, 1e9)).toThrow('another PoP');
  });

  it('is refused if its charter key was revoked', () => {
    const { key, delegation = none } = charterKey(2e9);
    const verifier = new OrderVerifier({ ...root, self, isRevoked: () => true });
    expect(() => verifier.openForwarded(delegation, signOrder(order, genesis, key), 1e9)).toThrow('revoked');
  });
});
