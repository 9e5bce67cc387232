import { describe, expect, it } from 'vitest';
import { Clients } from '../../../node/http/admission/client.ts';
import { clientOf } from '../../../node/ingest/logs/formats/entry.ts';
import { clientRangeOf, familyOf, networkOf, plainAddress } from '../../../node/platform/address.ts';
import type { RegionId } from '../../../protocol/core/ids.ts';

const clients = new Clients(() => 'here' as RegionId, ['10.0.0.0/8']);

describe('The address of a client', () => {
  it.each([
    '::ffff:192.0.2.1',
    '::ffff:c000:201',
    '::FFFF:C000:0201',
    '0:0:0:0:0:ffff:c000:201',
    '64:ff9b::192.0.2.1',
    '64:ff9b::c000:201',
    '0064:FF9B:0:0:0:0:c000:201',
  ])('is the IPv4 address in %s', (address) => {
    for (const read of [plainAddress, clientRangeOf, clientOf]) expect(read(address)).toBe('192.0.2.1');
    expect([networkOf(address), familyOf(address)]).toEqual(['192.0.2.0', 'v4']);
    expect(clients.ofAddress(address).prefixHash).toBe(clients.ofAddress('192.0.2.9').prefixHash);
  });

  it.each(['64:ff9b:1::c000:201', '2001:db8::ffff:c000:201', '::ffff:1', '::1'])('stays %s', (address) => {
    expect([plainAddress(address), familyOf(address)]).toEqual([address, 'v6']);
  });

  it.each(['64:ff9b::127.0.0.1', '64:ff9b::10.0.0.1'])('gains no trust as %s', (address) => {
    expect(clients.ofAddress(address)).toMatchObject({ isFront: false, isExempt: false });
  });
});
