import { describe, expect, it } from 'vitest';
import { nameBytes } from '../../../node/dns/records/name.ts';
import { canonicalRdata, rdataBytes, TYPE, type TypeName } from '../../../node/dns/records/rdata.ts';
import { parseZoneFile } from '../../../node/dns/zones/file.ts';
import { Sites } from '../../../protocol/sites/sites.ts';
import { createWorld, shop, type WorldOptions } from './world.ts';

const { raw } = String;
const ZONE = 'example.com';
const serve = (file: string | Buffer, options: WorldOptions = {}) =>
  createWorld({ zones: [{ name: ZONE, records: parseZoneFile(file, ZONE) }], ...options });
const encode = (type: TypeName, value: string) => rdataBytes(type, value, nameBytes(ZONE));

describe('A zone file', () => {
  it('keeps bytes beyond ASCII, and skips a byte order mark', () => {
    const file = Buffer.from('\xef\xbb\xbfa TXT caf\xe9 \xe2\x80\xa8', 'latin1');
    expect(serve(file).ask('a.example.com', 'TXT').answers![0]!.data).toEqual([
      Buffer.from('caf\xe9', 'latin1'),
      Buffer.from('\u2028'),
    ]);
  });

  it.each([
    ...[raw`b TXT "\256"`, raw`b TXT \12x`, raw`b\999 A 192.0.2.1`, 'b A 192.0.2.010', 'b AAAA fe80::1%eth0'],
    ...[raw`b A \# 3 c00002`, raw`b TYPE5 \# 2 c00c`, raw`b TYPE999 \# 1 abc`, 'b DS 1 13 2 abcd'],
    ...['b HTTPS 1 . ech=a!b', 'b TXT a\0b', 'b TXT a\\', '; note\rb A 192.0.2.1', 'b CH TXT x'],
    ...['a CNAME b', '@ CNAME b', 'b SOA a b 1 2 3 4 5', '* NS a'],
  ])('is refused with the line of %j', (line) => {
    expect(() => parseZoneFile(`a A 192.0.2.1\n${line}\n`, ZONE)).toThrow(/^line 2: /);
  });

  it('skips records outside the zone with a warning', () => {
    const warnings: string[] = [];
    const records = parseZoneFile('ns.example.net. A 192.0.2.1\na A 192.0.2.1', ZONE, (text) =>
      warnings.push(text),
    );
    expect(records).toHaveLength(1);
    expect(warnings).toEqual([expect.stringMatching(/line 1: .*outside the zone/)]);
  });

  it('may have SSHFP and TLSA records', () => {
    const world = serve(`www SSHFP 4 2 ${'ab'.repeat(32)}\nwww TLSA 3 1 1 ( abcd\n ef )`);
    expect(world.ask('www.example.com', 'SSHFP').answers![0]!.data).toMatchObject({ algorithm: 4, hash: 2 });
    expect(world.ask('www.example.com', 'TLSA').answers![0]!.data).toMatchObject({
      certificate: Buffer.from('abcdef', 'hex'),
    });
  });

  it('has wildcards that take precedence over a catch-all site, but not over a listed host', () => {
    const sites = new Sites({ sites: [{ id: shop, hosts: ['*', 'www.a.example.com'] }] });
    const world = serve('*.a A 203.0.113.1\n*.t TXT x', {
      siteOfName: (name, listed) => sites.ofHost(name, listed)?.id,
    });
    const addressOf = (name: string) => world.ask(`${name}.example.com`, 'A').answers![0]!.data;
    expect(['x.a', 'www.a', 'x.t'].map(addressOf)).toEqual(['203.0.113.1', '192.0.2.1', '192.0.2.1']);
    expect(world.ask('x.t.example.com', 'TXT').answers).toHaveLength(1);
  });
});

describe('A referral', () => {
  const servers = (below: string) =>
    Array.from(
      { length: 8 },
      (_, i) => `big NS a${i}.${below}\na${i}.${below} A 192.0.2.${i}\n AAAA 2001:db8::${i}`,
    ).join('\n');

  it.each(['x.big', 'alias'])('for %s has all glue of servers below the cut, or is truncated', (name) => {
    const world = serve(`${servers('big')}\nalias CNAME x.big`);
    expect(world.ask(`${name}.example.com`, 'A').flag_tc).toBe(true);
    expect(world.ask(`${name}.example.com`, 'A', { transport: 'tcp' }).additionals).toHaveLength(16);
  });

  it('omits the addresses of other servers first', () => {
    const response = serve(`${servers('out')}\nbig NS z.big\nz.big A 192.0.2.99`).ask(
      'x.big.example.com',
      'A',
    );
    expect(response.flag_tc).toBe(false);
    expect(response.additionals![0]).toMatchObject({ data: '192.0.2.99' });
  });
});

describe('A DNAME record', () => {
  it.each(['DNAME new.example.net.', raw`TYPE39 \# 17 036e6577076578616d706c65036e657400`])(
    'redirects the names below it if written as %s',
    (record) => {
      const world = serve(`old ${record}\nx.old A 192.0.2.1`);
      expect(world.ask('x.old.example.com', 'A').answers).toMatchObject([
        { name: 'old.example.com', type: 'DNAME', data: 'new.example.net' },
        { name: 'x.old.example.com', type: 'CNAME', data: 'x.new.example.net' },
      ]);
      expect(world.ask('old.example.com', 'A')).toMatchObject({ rcode: 'NOERROR', answers: [] });
    },
  );

  it('is followed within the zone, until the name becomes too long', () => {
    const world = serve(`old DNAME new\nx.new A 192.0.2.7\nloop DNAME ${'a'.repeat(60)}.loop`);
    expect(world.ask('x.old.example.com', 'A').answers!.at(-1)!.data).toBe('192.0.2.7');
    const { rcode, answers } = world.ask('x.loop.example.com', 'A', { transport: 'tcp' });
    expect([rcode, ...answers!.map(({ type }) => type)]).toEqual([
      'YXDOMAIN',
      'DNAME',
      'CNAME',
      'CNAME',
      'CNAME',
    ]);
  });

  it('is signed with its target in lower case', () => {
    expect(canonicalRdata(TYPE.DNAME, encode('DNAME', 'New'))).toEqual(encode('DNAME', 'new'));
  });
});

describe('SVCB parameters (RFC 9460 appendix D)', () => {
  it.each([
    ['', ''],
    [raw`key667="hello\210qoo"`, '029b000968656c6c6fd2716f6f'],
    ['ipv6hint="2001:db8:122:344::192.0.2.33"', '0006001020010db80122034400000000c0000221'],
    [raw`alpn="f\\\\oo\\,bar,h2"`, '0001000c08665c6f6f2c626172026832'],
    [raw`alpn=f\\\092oo\092,bar,h2`, '0001000c08665c6f6f2c626172026832'],
  ])('encodes %s', (parameters, hex) => {
    expect(encode('SVCB', `1 . ${parameters}`).toString('hex')).toBe(`000100${hex}`);
  });

  it.each([
    ...['key123=abc key123=def', 'mandatory', 'alpn', 'port', 'ipv4hint', 'ipv6hint', 'no-default-alpn=abc'],
    ...['mandatory=key123', 'mandatory=mandatory', 'mandatory=key123,key123 key123=abc', 'mandatory=port'],
    ...['no-default-alpn', 'alpn=h2,,h3', 'key3=abc', 'dohpath=/q{?dnsé}'],
  ])('refuses %s', (parameters) => {
    expect(() => encode('SVCB', `1 . ${parameters}`)).toThrow(
      expect.objectContaining({ code: 'CONFIG_INVALID' }),
    );
  });
});
