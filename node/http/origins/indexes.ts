import { hash } from 'node:crypto';
import { coded } from '../../../protocol/core/errors.ts';
import { withoutQuery } from '../../../protocol/sites/effective-rules.ts';
import {
  fileHostsOf,
  hostedPathOf,
  type LinkedIndex,
  linkedIndexAt,
} from '../../../protocol/sites/file-hosts.ts';
import { peek } from '../../platform/peek.ts';
import { jsonEditor, type LinkEditor, pageEditor, type Relink } from '../formats/index-links.ts';
import { bounded } from '../formats/indexes.ts';
import { decompressed } from '../formats/text.ts';
import { bodiless } from '../messages/messages.ts';
import { ArrivingBody, WholeBody } from '../messages/origin-body.ts';
import { codingOf, type Fields, firstOf, linesOf, membersOf, withoutFields } from '../semantics/fields.ts';
import { NARROWING } from '../semantics/request-fields.ts';
import { isRepeatable, type Routed, type Send } from './attempt.ts';
import { discard } from './bodies.ts';
import { folderLinks } from './folder-links.ts';
import type { OriginResponse } from './origin.ts';

// An index with changed links is another representation than the origin's; see `file-hosts.ts` and `folder-links.ts`.
//
// - It is always requested whole and in the same coding, and returned without one, so that all PoPs get the same bytes.
// - Its weak ETag wraps the origin's validator together with a digest of the settings. Revalidation thus still costs only a
//   304, but nothing confirms a copy with other links, such as the `config.json` that cargo has kept.
// - The type of the response tells whether it is an index. Any other file stays as it is, with its validators and ranges.

/** Size up to which an index is read before it is passed on, so that it has a length, bytes. */
const WHOLE_BYTES_MAX = 256 * 1024;
/** Response headers that describe the bytes of the origin. */
const OF_BYTES =
  /^(?:content-(?:length|encoding|md5)|accept-ranges|etag|last-modified|(?:.*-)?digest|x-(?:amz-)?checksum-.*)$/;
/** The validators of the origin, in order of preference, and the conditions that name them. */
const VALIDATORS = [
  ['etag', 'if-none-match'],
  ['last-modified', 'if-modified-since'],
] as const;

const OWN_TAG = /^(?:W\/)?"([\da-f]{8})-([01])([\w-]+)"$/;
const JSON_TYPE = /^[^;]*json/i;
/** Raise it when the links in a folder change, so that no 304 confirms a copy with the earlier ones. */
const FOLDER_EDITION = 2;

/** Returns the editor for the body of a response, if it has links. */
type Editing = (response: OriginResponse) => LinkEditor | undefined;

/** Sends a request. If it is for an index, its links to file hosts lead to this site, and all stay in their folder. */
export function withOwnLinks(send: Send<Routed>, request: Routed): Promise<OriginResponse> {
  const index =
    isRepeatable(request) && !request.upgrade && linkedIndexAt(request.settings, withoutQuery(request.path));
  if (!index) return send(request);
  const editing = editingOf(index, request);
  // Any path of an npm registry may be a file, whose client has its own validator or range.
  return index === 'package' && isNarrowed(request) && !knownTagsOf(request).some((tag) => OWN_TAG.test(tag))
    ? fetchFile(send, request, editing)
    : fetchIndex(send, request, editing);
}

function editingOf(index: LinkedIndex, request: Routed): Editing {
  const { settings } = request;
  const { inFolder, whole } = folderLinks(request);
  const relink: Relink = (link) => hostedPathOf(settings, link) ?? inFolder(link);
  const isOfType = ({ headers }: OriginResponse, name: RegExp) =>
    name.test(firstOf(headers, 'content-type') ?? '');
  switch (index) {
    case 'project':
      return (response) => {
        if (isOfType(response, JSON_TYPE)) return jsonEditor(['files.url'], relink);
        return isOfType(response, /^[^;]*html/i) ? pageEditor(relink) : undefined;
      };
    case 'config':
      return () => jsonEditor(settings.folder ? ['dl', 'api'] : ['dl'], whole(relink));
    case 'package':
      // The document of a package, or of one version
      return (response) =>
        isOfType(response, JSON_TYPE)
          ? jsonEditor(['versions.*.dist.tarball', 'dist.tarball'], whole(inFolder))
          : undefined;
  }
}

const isNarrowed = ({ headers }: Routed): boolean => headers.some(([name]) => NARROWING.has(name));
const knownTagsOf = ({ headers }: Routed): readonly string[] => membersOf(linesOf(headers, 'if-none-match'));

/** Sends a request as it came, and again as one for an index if the response is one after all. */
async function fetchFile(send: Send<Routed>, request: Routed, editing: Editing): Promise<OriginResponse> {
  const response = await send(request);
  if ((response.status !== 200 && response.status !== 206) || !editing(response)) return response;
  discard(response);
  return fetchIndex(send, request, editing);
}

async function fetchIndex(send: Send<Routed>, request: Routed, editing: Editing): Promise<OriginResponse> {
  const { settings } = request;
  const servers = fileHostsOf(settings)?.toSorted();
  const shaping = [
    servers,
    settings.publicUrl,
    ...(settings.folder ? [request.origins, FOLDER_EDITION] : []),
  ];
  const mark = hash('sha256', JSON.stringify(shaping)).slice(0, 8);
  const known = knownTagsOf(request).find((tag) => conditionOf(tag, mark).length > 0);
  const response = await send({
    ...request,
    headers: [
      ...withoutFields(request.headers, 'accept-encoding', ...NARROWING),
      ['accept-encoding', 'gzip'],
      ...conditionOf(known ?? '', mark),
    ],
  });
  const { status, framed } = response;
  const editor = status === 200 ? editing(response) : undefined;
  if (status === 200 && !editor) {
    if (!isNarrowed(request) && codingOf(response.headers) === 'identity') return response;
    discard(response);
    return send(request);
  }
  // Repeat the tag of the request, because nginx weakens an ETag in a compressed 200, but not in a 304.
  const tag = status === 304 ? known : tagOf(response.headers, mark);
  const headers: Fields = [...ownFields(response.headers), ...(tag ? [['etag', tag] as const] : [])];
  if (request.method === 'HEAD' || bodiless(status)) return { ...response, headers, length: undefined };
  const { head, whole } = await peek(edited(response, editor), ({ length }) => length > WHOLE_BYTES_MAX);
  if (head.length > WHOLE_BYTES_MAX || !framed) {
    const body = new ArrivingBody(whole as AsyncIterable<Buffer>, () => response.body.destroy());
    return { ...response, headers, body, length: undefined };
  }
  const { length } = head;
  return {
    ...response,
    headers: [...headers, ['content-length', String(length)]],
    body: new WholeBody(head),
    length,
  };
}

/** Yields the decoded body with its new links. Throws `ORIGIN_*` or `CANCELLED`. */
async function* edited(
  { body, headers, length }: OriginResponse,
  editor: LinkEditor | undefined,
): AsyncGenerator<Buffer> {
  try {
    for await (const piece of bounded(decompressed(body, length === 0 ? 'identity' : codingOf(headers)))) {
      const text = Buffer.from(piece.buffer, piece.byteOffset, piece.length).toString('latin1');
      const written = editor ? editor.write(text) : text;
      if (written) yield Buffer.from(written, 'latin1');
    }
    const rest = editor?.end();
    if (rest) yield Buffer.from(rest, 'latin1');
  } catch (failure) {
    const error = coded(failure, 'ORIGIN_PROTOCOL');
    throw error.code === 'INPUT_MALFORMED'
      ? coded(new Error(`the index cannot be read: ${error.message}`), 'ORIGIN_PROTOCOL')
      : error;
  } finally {
    body.destroy();
  }
}

function ownFields(headers: Fields): Fields {
  const varying = membersOf(linesOf(headers, 'vary')).filter(
    (name) => name.toLowerCase() !== 'accept-encoding',
  );
  return [
    ...headers.filter(([name]) => name !== 'vary' && !OF_BYTES.test(name)),
    ...(varying.length > 0 ? [['vary', varying.join(', ')] as const] : []),
  ];
}

function tagOf(headers: Fields, mark: string): string | undefined {
  const values = VALIDATORS.map(([name]) => firstOf(headers, name));
  const kind = values.findIndex(Boolean);
  return kind < 0
    ? undefined
    : `W/"${mark}-${kind}${Buffer.from(values[kind]!, 'latin1').toString('base64url')}"`;
}

/** Reverses `tagOf`. Returns no field for a tag of other settings, or one that a client has made up. */
function conditionOf(tag: string, mark: string): Fields {
  const [, stated, kind, encoded = ''] = OWN_TAG.exec(tag) ?? [];
  const [name, value] = [VALIDATORS[Number(kind)]?.[1], Buffer.from(encoded, 'base64url').toString('latin1')];
  return stated === mark && name && /^[\x20-\x7e]+$/.test(value) ? [[name, value]] : [];
}
