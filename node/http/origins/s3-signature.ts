import { createHash, createHmac } from 'node:crypto';
import type { Fields } from '../semantics/fields.ts';
import type { Attempt } from './attempt.ts';

/** Returns the headers of the signature. `now` is real Unix ms. */
export async function sign(
  { method, host, path }: Attempt,
  region: string,
  secret: string,
  now: number,
): Promise<Fields> {
  const { SignatureV4 } = await import('@smithy/signature-v4');
  const [accessKeyId = '', secretAccessKey = '', ...token] = secret.split(':');
  const credentials = {
    accessKeyId,
    secretAccessKey,
    ...(token.length > 0 && { sessionToken: token.join(':') }),
  };
  const signer = new SignatureV4({
    service: 's3',
    region,
    credentials,
    sha256: Sha256,
    uriEscapePath: false,
  });
  const request = { method, protocol: 'https:', hostname: host, path, headers: { host } };
  const { headers } = await signer.sign(request, { signingDate: new Date(now) });
  return Object.entries(headers).filter(([name]) => name !== 'host');
}

/** SHA-256 of `node:crypto`, or its HMAC, in the form that the signer takes. */
class Sha256 {
  readonly #state: Pick<ReturnType<typeof createHmac>, 'digest'> & { update(data: Uint8Array): unknown };

  constructor(key?: string | ArrayBuffer | ArrayBufferView) {
    this.#state = key === undefined ? createHash('sha256') : createHmac('sha256', key as string | Uint8Array);
  }

  update(data: Uint8Array): void {
    this.#state.update(data);
  }

  async digest(): Promise<Uint8Array> {
    return this.#state.digest();
  }
}
