import { TOKEN_PREFIX } from '../history.ts';

// Everything personal names its owner, so that it can be recognized in any response, message, file or log:
//
// - A credential is a mark whose detail is the kind of login.
// - A personal header is a mark whose detail is the number of the origin request that has produced it.
// - A body repeats one mark, its *stamp*, whose detail is the version of the page. A public body has the owner 0.

export interface Mark {
  readonly text: string;
  readonly kind: string;
  readonly owner: number;
  readonly detail: string;
}

export const NOBODY = 0;
/** Distance between two stamps. It is prime, so that bytes from a wrong offset differ. */
const STAMP_BYTES = 499;
/** Prefixes of tokens that no cache knows by name. The last one makes a link that looks like any other path. */
export const UNKNOWN_LINKS = ['?st=', '/5e814704a28d9bc1914ff19fa0c4a00a/', '/s/'];

const MARK = new RegExp(`${TOKEN_PREFIX}-([a-z]+)-(\\d+)-(\\w+)-`, 'g');

export const markOf = (
  kind: 'credential' | 'header' | 'cookie' | 'body',
  owner: number,
  detail: string | number,
): string => `${TOKEN_PREFIX}-${kind}-${owner}-${detail}-`;

/** Returns each mark once. */
export function marksIn(data: string | Uint8Array): Mark[] {
  const bytes =
    typeof data === 'string' ? Buffer.from(data) : Buffer.from(data.buffer, data.byteOffset, data.length);
  if (!bytes.includes(TOKEN_PREFIX)) return [];
  return [...new Set(bytes.toString('latin1').match(MARK))].map((found) => {
    // A substring would keep the whole body in memory.
    const text = Buffer.from(found).toString();
    const [, kind = '', owner, detail = ''] = text.split('-');
    return { text, kind, owner: Number(owner), detail };
  });
}

/** Writes the tag of a picture over the padding of a body. */
export function withPicture(body: Buffer, url: string): Buffer {
  body.write(`<img src="${url}">`, body.indexOf('.'));
  return body;
}

export const pictureIn = (body: Buffer): string | undefined =>
  /<img src="(.*?)">/.exec(body.toString('latin1', 0, STAMP_BYTES))?.[1];

/** Returns the bytes of the body with this stamp, from `start` up to but excluding `end`. */
export function bodyOf(stamp: string, start: number, end: number): Buffer {
  const unit = stamp.padEnd(STAMP_BYTES, '.');
  const shift = start % STAMP_BYTES;
  return Buffer.alloc(end - start, unit.slice(shift) + unit.slice(0, shift));
}
