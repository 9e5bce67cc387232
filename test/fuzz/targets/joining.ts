import { createPrivateKey } from 'node:crypto';
import { issueApprovedToken, openApprovedToken } from '../../../protocol/cluster/joining/approved-token.ts';
import { issueToken, openToken } from '../../../protocol/cluster/joining/invitation.ts';
import { JOIN_REPLY, JoinRelay } from '../../../protocol/cluster/joining/relay.ts';
import { signRequest } from '../../../protocol/cluster/joining/request.ts';
import { issueCertificate } from '../../../protocol/cluster/membership/certificate.ts';
import { popIdOf, rawPublicKey } from '../../../protocol/cluster/membership/pop-key.ts';
import { decode, encode } from '../../../protocol/core/wire/codec.ts';
import { founder } from '../../property/consensus/decision/cluster.ts';
import { bytesOf, type Target, textOf } from '../target.ts';

/** A fixed key, so that a failure can be repeated. */
const key = createPrivateKey({
  key: Buffer.from(`302e020100300506032b657004220420${'07'.repeat(32)}`, 'hex'),
  format: 'der',
  type: 'pkcs8',
});
const cluster = { operatorKey: rawPublicKey(key), name: 'fuzz', generation: 1 };
const text = issueToken({ expiry: 1, bootstrap: ['/ip4/192.0.2.1/tcp/7400'], founding: false }, key, {
  cluster,
  key,
});
const token = openToken(text);
const request = signRequest({ name: 'fra1', region: 'eu', addresses: ['::1'], http: 80 }, key, token);
const certificate = issueCertificate({ ...founder(1).certificate, genesis: token.trust.genesis }, key);
const grant = { certificate, charter: request, founders: request, revocations: undefined };

export const joiningTargets: readonly Target[] = [
  {
    name: 'approved-token',
    shape: 'text',
    share: 0.2,
    seeds: [bytesOf(issueApprovedToken({ cluster, grant, members: undefined, key, bootstrap: [] }, key))],
    run: (input) => openApprovedToken(textOf(input)).own.name,
  },
  {
    name: 'join-token',
    shape: 'text',
    share: 0.2,
    seeds: [bytesOf(text)],
    run: (input) => openToken(textOf(input)).cluster.name,
  },
  {
    name: 'join-call',
    shape: 'messagepack',
    share: 0.2,
    seeds: [['submit', request], ['list'], ['grant', request, new Uint8Array(8)]].map(encode),
    run: (input) => new JoinRelay(token.trust).receive(popIdOf(key), input, 0)[0],
  },
  {
    name: 'join-reply',
    shape: 'messagepack',
    share: 0.2,
    seeds: [['stored'], ['requests', [request]], ['refused', 'expired']].map(encode),
    run: (input) => decode(input, JOIN_REPLY)[0],
  },
];
