import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { Agent } from 'undici';

const run = promisify(execFile);
/** Request timeout, seconds. It is generous, because test machines may be overloaded. */
const TIMEOUT_S = 60;

export interface ClientResponse {
  readonly status: number;
  /** HTTP version as the client reports it. */
  readonly version: string;
  readonly fields: Readonly<Record<string, string>>;
  readonly body: string;
  /** Interim responses that preceded the final one. */
  readonly interim: readonly { readonly status: number; readonly fields: Readonly<Record<string, string>> }[];
}

/** One client program in one version of HTTP. */
export interface ClientProgram {
  readonly name: string;
  /** Executable that must be installed. */
  readonly program: string | undefined;
  readonly tls: boolean;
  /** Whether the client cannot report interim responses. */
  readonly hidesInterim: boolean;
  get(url: string, fields: Readonly<Record<string, string>>): Promise<ClientResponse>;
}

const given = (fields: Readonly<Record<string, string>>): string[] =>
  Object.entries(fields).flatMap(([name, value]) => ['-H', `${name}: ${value}`]);

/** Returns the clients to test. `authority` is the path of the edge's certificate, and `ca` its PEM text. */
export function clientPrograms(authority: string, ca: string): ClientProgram[] {
  const curl = (name: string, tls: boolean, ...options: string[]): ClientProgram => ({
    name,
    program: 'curl',
    tls,
    hidesInterim: false,
    get: async (url, fields) => {
      const args = [
        '-sS',
        '-i',
        '-m',
        `${TIMEOUT_S}`,
        '--cacert',
        authority,
        ...options,
        ...given(fields),
        url,
      ];
      return parseCurl((await run('curl', args)).stdout);
    },
  });
  const nghttp: ClientProgram = {
    name: 'nghttp, HTTP/2',
    program: 'nghttp',
    tls: true,
    hidesInterim: false,
    get: async (url, fields) => {
      const args = ['-v', '-n', `--timeout=${TIMEOUT_S}`, ...given(fields), url];
      const { stdout: log } = await run('nghttp', args);
      // The verbose log omits the body, so fetch it with a second request.
      const { stdout: body } = await run('nghttp', args.slice(2));
      return { ...parseNghttp(log), body };
    },
  };
  return [
    curl('curl, HTTP/1.1', false, '--http1.1'),
    curl('curl, HTTP/1.1 over TLS', true, '--http1.1'),
    curl('curl, HTTP/2', true, '--http2'),
    nghttp,
    undici('undici, HTTP/1.1', false, ca),
    undici('undici, HTTP/2', true, ca),
  ];
}

function parseCurl(output: string): ClientResponse {
  const interim: { status: number; fields: Record<string, string> }[] = [];
  for (let rest = output; ;) {
    const end = rest.indexOf('\r\n\r\n');
    const [start = '', ...lines] = rest.slice(0, end).split('\r\n');
    const [version = '', code] = start.split(' ');
    const head = { status: Number(code), fields: fieldsOf(lines) };
    rest = rest.slice(end + 4);
    if (head.status >= 200) return { ...head, version, body: rest, interim };
    interim.push(head);
  }
}

function fieldsOf(lines: readonly string[]): Record<string, string> {
  const fields: Record<string, string> = {};
  for (const line of lines) {
    const colon = line.indexOf(':', 1);
    fields[line.slice(0, colon).toLowerCase()] = line.slice(colon + 1).trim();
  }
  return fields;
}

function parseNghttp(log: string): Omit<ClientResponse, 'body'> {
  const heads: { status: number; fields: Record<string, string> }[] = [];
  for (const [, name = '', value = ''] of log.matchAll(/recv \(stream_id=\d+\) (:?[^:\n]+): (.*)/g)) {
    if (name === ':status') heads.push({ status: Number(value), fields: {} });
    else {
      const head = heads.at(-1);
      if (head) head.fields[name] = value.trim();
    }
  }
  const last = heads.pop();
  if (!last) throw new Error(`no response: ${log}`);
  return { ...last, version: /negotiated protocol: (\w+)/.exec(log)?.[1] ?? '', interim: heads };
}

function undici(name: string, allowH2: boolean, ca: string): ClientProgram {
  return {
    name,
    program: undefined,
    tls: allowH2,
    hidesInterim: allowH2,
    get: async (url, fields) => {
      const agent = new Agent({ allowH2, connect: { ca } });
      const interim: { status: number; fields: Record<string, string> }[] = [];
      try {
        const { origin, pathname } = new URL(url);
        const answer = await agent.request({
          origin,
          path: pathname,
          method: 'GET',
          headers: fields,
          onInfo: ({ statusCode, headers }) =>
            void interim.push({ status: statusCode, fields: headers as Record<string, string> }),
        });
        const received = Object.entries(answer.headers).map(([key, value]) => [key, String(value)]);
        return {
          status: answer.statusCode,
          version: '',
          interim,
          fields: Object.fromEntries(received),
          body: await answer.body.text(),
        };
      } finally {
        await agent.close();
      }
    },
  };
}
