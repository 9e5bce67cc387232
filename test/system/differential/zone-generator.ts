import { seededRandom } from '../../../protocol/core/ports/random.ts';

const { raw } = String;
export const ZONE = 'example.com.';

/** Records by type. A word in angle brackets is replaced by a random value of that kind. */
const RECORDS = [
  ...['A <v4>', 'AAAA <v6>', 'NS <name>', 'CNAME <name>', 'DNAME <name>', 'PTR <name>', 'MX <u16> <name>'],
  ...['TXT <text>', 'TXT <text> <text> <text>', 'SPF <text>', 'HINFO <text> <text>', 'RP <name> <name>'],
  ...['SRV <u16> <u16> <u16> <name>', 'NAPTR <u16> <u16> "s" <text> "" <name>', 'CAA <u8> Issue <text>'],
  ...[
    'DS <u16> ED25519 2 <hex> <hex>',
    'SSHFP <u8> 2 <hex><hex>',
    'TLSA 3 1 <u8> <hex>',
    'SMIMEA 3 0 0 <hex>',
  ],
  ...['HTTPS 1 <name> <parameter> port=<u16>', 'SVCB 2 . <parameter>', 'HTTPS 0 <name>', 'URI <u16> 1 "a:b"'],
  ...['LOC 52 22 23.5 N 4 53 W -<u8>.25m <u16>m', 'LOC 9 S 170 E <u16> 1 2.5 0.07m', 'OPENPGPKEY <base64>'],
  ...['CERT PGP <u16> 8 <base64>', 'DHCID <base64>', 'APL 1:<v4>/32 !2:<v6>/128', 'CSYNC <u16> 3 A NS CAA'],
  ...['IPSECKEY <u8> 1 2 <v4> <base64>', 'IPSECKEY 1 3 2 <name> <base64>', 'ZONEMD 7 1 1 <hex><hex><hex>'],
  ...[
    'EUI48 00-00-5e-00-53-2A',
    'EUI64 00-00-5e-ef-10-00-00-2a',
    'NID <u16> 14:4fff:ff20:ee64',
    'L32 1 <v4>',
  ],
  ...[
    'L64 1 2001:0db8:1140:1000',
    'LP 1 <name>',
    'KX 1 <name>',
    'AFSDB 1 <name>',
    'RT 1 <name>',
    'MB <name>',
  ],
  ...['MG <name>', 'MR <name>', 'MINFO <name> <name>', 'PX 1 <name> <name>', 'GPOS 1 2 3', 'AVC <text>'],
  ...['NINFO <text>', 'RESINFO <text>', 'WALLET <text> <text>', 'KEY 512 3 13 <base64>', 'TYPE1 <v4>'],
  ...[raw`TYPE65280 \# 16 <hex>`, raw`AAAA \# 16 <hex>`, raw`TYPE39 \# 3 016100`, raw`MX \# 5 000a 014100`],
];
const CHOICES: Readonly<Record<string, readonly string[]>> = {
  v6: ['2001:db8::1', '::', '::ffff:192.0.2.1', '::192.0.2.1', '2001:DB8:0:0:1:2:3:4', '64:ff9b::192.0.2.1'],
  name: [
    '@',
    'Mail',
    'a.b',
    'ns.example.net.',
    '.',
    raw`a\.b`,
    raw`\065\032x`,
    raw`x\\.`,
    'caf\xc3\xa9',
    'x\\.',
  ],
  text: [
    'plain',
    '""',
    '"a b; (c)"',
    raw`"q\"\\"`,
    raw`\000\255`,
    raw`a\ b\;`,
    '"caf\xe9"',
    '\xe2\x80\xa8',
    'a=b',
  ],
  parameter: [
    ...[
      'alpn=h2,h3',
      raw`alpn="a\\,b,c\\\\"`,
      'alpn=h3 no-default-alpn',
      'ipv4hint=192.0.2.1,192.0.2.2',
      'key99',
    ],
    ...['ipv6hint="::1"', 'ech=AEX+DQ==', raw`key667="a\032b" mandatory=key667`, 'dohpath=/q{?dns}'],
  ],
};
const DAMAGE = ['', '', ...'\r\n \t"\\();.,@$*=-09a\0\f\xa0', '\\256', '99999', '\r\r\n'];

/** Generates a zone file. Every second one is `damaged`: a few characters are inserted, replaced or deleted. */
export function generateZone(seed: number): { file: Buffer; damaged: boolean } {
  const random = seededRandom(seed);
  const below = (limit: number) => Math.floor(random.float() * limit);
  const pick = <T>(items: readonly T[]) => items[below(items.length)]!;
  const bytes = (length: number) => Buffer.from(Array.from({ length }, () => below(256)));
  const values: Record<string, () => unknown> = {
    u8: () => below(256),
    u16: () => pick([0, 65_535, below(65_536)]),
    v4: () => bytes(4).join('.'),
    hex: () => bytes(16).toString('hex'),
    base64: () => bytes(4 + below(20)).toString('base64'),
  };
  const entry = (owner: string, template: string) => {
    const [type = '', ...data] = template.split(' ');
    const fields = data.map((field) =>
      field.replace(/<(\w+)>/g, (_, kind) => String(values[kind]?.() ?? pick(CHOICES[kind]!))),
    );
    const prefix = pick(['', '', 'IN', '60', '1h30M in', 'IN 2w', 'CLASS1 0']);
    const rest = below(4) === 0 ? `( ${fields.join(' ; note "\n ')} )` : fields.join(' ');
    return [owner, prefix, pick([type, type.toLowerCase()]), rest, pick(['', '; note'])].join(
      pick([' ', '\t']),
    );
  };
  const join = (lines: string[]) =>
    lines.map((line) => line + pick(['\n', '\n', '\r\n', '\r\r\n', '\n \n'])).join('');

  const head = [
    pick(['', '$TTL 1d']),
    entry('@', 'SOA <name> <name> <u16> 1h 600 2W 77'),
    ' NS ns.example.net.',
  ];
  const lines = Array.from({ length: 1 + below(8) }, (_, i) => {
    const record = pick(RECORDS);
    const owner = pick([`n${i}`, `N${i}.x`, `n${i}.${ZONE}`, raw`n\.${i}`, `_${i}._tcp`]);
    return [
      pick([
        '',
        '',
        '',
        '$ORIGIN sub',
        `$origin ${ZONE}`,
        '$TTL 45',
        `*.w${i} TXT w`,
        'example.net. A 192.0.2.1',
      ]),
      entry(owner, record),
      record.startsWith('CNAME') || below(3) > 0 ? '' : entry('', raw`TYPE999 \# 0`),
    ];
  });
  let body = join(lines.flat());
  const damaged = seed % 2 === 1;
  for (let edits = damaged ? 1 + below(2) : 0; edits > 0; edits -= 1) {
    const at = below(body.length);
    body = body.slice(0, at) + pick(DAMAGE) + body.slice(at + below(2));
  }
  return { file: Buffer.from(`${join(head)}${body}\n`, 'latin1'), damaged };
}
