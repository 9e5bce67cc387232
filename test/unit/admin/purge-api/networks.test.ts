import { describe, expect, it } from 'vitest';
import { PurgeNetworks } from '../../../../node/admin/purge-api/networks.ts';

const networks = new PurgeNetworks(['10.0.0.0/8', '127.0.0.1', '2001:db8::/32'], ['192.0.2.1']);
const admit = (address: string, headers: Record<string, string>) =>
  networks.admit({ address, headers: new Map(Object.entries(headers)) });

describe('Purges without a token', () => {
  it.each([
    ['10.1.2.3', {}, '10.1.2.3'],
    ['::ffff:10.1.2.3', {}, '::ffff:10.1.2.3'],
    ['2001:db8::7', {}, '2001:db8::7'],
    ['192.0.2.1', { 'x-forwarded-for': '10.1.2.3' }, '10.1.2.3'],
    ['127.0.0.1', { 'x-forwarded-for': '10.1.2.3, 192.0.2.1' }, '10.1.2.3'],
  ])('are accepted from %s with %j', (address, headers, sender) => {
    expect(admit(address, headers)).toBe(sender);
  });

  it.each([
    ['203.0.113.9', {}],
    ['192.0.2.1', {}],
    ['', {}],
    ['203.0.113.9', { 'x-forwarded-for': '10.1.2.3' }],
    ['192.0.2.1', { 'x-forwarded-for': '10.1.2.3, 203.0.113.9' }],
    ['127.0.0.1', { 'x-forwarded-for': '203.0.113.9' }],
    ['127.0.0.1', { 'x-forwarded-for': '' }],
    ['127.0.0.1', { 'x-real-ip': '203.0.113.9' }],
    ['127.0.0.1', { forwarded: 'for=203.0.113.9' }],
  ])('are refused from %s with %j', (address, headers) => {
    expect(() => admit(address, headers)).toThrow(/no token/);
  });
});
