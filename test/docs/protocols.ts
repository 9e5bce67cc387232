import { versionsOf } from '../../protocol/core/ports/versions.ts';
import { type Cells, code, page, table } from './markdown.ts';
import { sourceFiles } from './sources.ts';

const INTRO = `# Protocols and topics

These are all messages between PoPs over libp2p. Each id links to its declaration, which has the schema and the size limits. The last
column has the versions that the previous release needs. Large bodies travel over
[HTTPS, on a port of their own](../../node/http/transfer/transfers.ts).
[Contributing](contributing.md#add-a-protocol-between-pops) says how to add or change a protocol.`;

const CALLS = `## Calls

An admitted PoP sends one request to a peer, and gets one reply.`;

const TOPICS = `## Topics

A PoP publishes a message to all others. It can be lost, repeated or reordered, and it names no URL.`;

const HANDSHAKES = `## Before admission

These need no certificate of a PoP, or present it.`;

/** An exported protocol or topic, with its comment. */
const DECLARATION = /(?:\/\*\*((?:[^*]|\*(?!\/))*)\*\/\n)?export const (\w+_(PROTOCOL|TOPIC)) =/g;

interface Declared {
  readonly id: string;
  readonly older?: readonly Declared[];
}

/** Creates the page from the declarations in the source. The purpose of each is the first sentence of its comment. */
export async function protocolsPage(): Promise<string> {
  const sections = new Map<string, Cells[]>([CALLS, TOPICS, HANDSHAKES].map((section) => [section, []]));
  for (const { path, text } of sourceFiles())
    for (const [, comment, name = '', kind] of text.matchAll(DECLARATION)) {
      if (!comment)
        throw new Error(`${path}: ${name} needs a comment whose first sentence says what it is for`);
      const exports = await import(`../../${path}`);
      // A protocol without admission is only an id. If it has several versions, they are in a list beside it.
      const declared: Declared | string = exports[name];
      const isHandshake = typeof declared === 'string';
      const [id = '', ...older]: string[] = isHandshake
        ? (exports[`${name}S`] ?? [declared])
        : versionsOf(declared).map((version) => version.id);
      const [purpose = ''] = comment
        .replace(/\s*\n \*/g, '')
        .trim()
        .split(/(?<=\.) /, 1);
      sections
        .get(isHandshake ? HANDSHAKES : kind === 'TOPIC' ? TOPICS : CALLS)
        ?.push([`[${code(id)}](../../${path})`, purpose, older.map(code).join(', ')]);
    }
  return page(
    INTRO,
    ...[...sections].flatMap(([section, rows]) => [section, table(['id', 'purpose', 'older'], rows)]),
  );
}
