import type { Settings } from '../cluster/charter/rule-settings.ts';
import { isNamed, type RuledRequest } from './conditions.ts';
import { matches, patternOf } from './patterns.ts';

// CORS for a list of origins. A response can name only one of them, so it gets these headers on delivery, and one stored
// response serves all.

type Cors = NonNullable<Settings['cors']>;
type Request = Pick<RuledRequest, 'method' | 'raw'>;

const ORIGIN = /^[a-z][a-z\d+.-]*:\/\/[\w.-]+(?::\d+)?$/;
const NAMES = /^[\w!#$%&'+.^`|~, -]*$/;

const valueIn = ({ raw }: Request, name: string): string | undefined =>
  raw.find((_, at) => at % 2 === 1 && isNamed(raw[at - 1] ?? '', name));

export const isPreflight = (request: Request): boolean =>
  request.method === 'OPTIONS' &&
  valueIn(request, 'origin') !== undefined &&
  valueIn(request, 'access-control-request-method') !== undefined;

/** Returns the value of Access-Control-Allow-Origin, if the request gets one. */
export function allowedOrigin({ origins }: Cors, request: Request): string | undefined {
  if (origins.includes('*')) return '*';
  const origin = valueIn(request, 'origin') ?? '';
  return ORIGIN.test(origin) && origins.some((one) => matches(patternOf(one), origin)) ? origin : undefined;
}

export function corsFields(cors: Cors, request: Request): [name: string, value: string][] {
  const { methods = ['GET', 'HEAD'], headers = [], expose = [], credentials, maxAge = 3_600_000 } = cors;
  const origin = allowedOrigin(cors, request);
  const vary: [string, string][] = origin === '*' ? [] : [['vary', 'Origin']];
  if (origin === undefined) return vary;
  // To a browser, a star means neither Authorization, nor anything in a request with credentials.
  const asked = valueIn(request, 'access-control-request-headers')?.match(NAMES)?.[0] ?? '';
  const values = {
    'allow-origin': origin,
    'allow-credentials': credentials ? 'true' : '',
    ...(isPreflight(request)
      ? {
          'allow-methods': methods.join(', '),
          'allow-headers': headers.includes('*') ? asked : headers.join(', '),
          'max-age': String(Math.floor(maxAge / 1000)),
        }
      : { 'expose-headers': expose.join(', ') }),
  };
  const stated = Object.entries(values).filter(([, value]) => value !== '');
  return [...vary, ...stated.map(([name, value]): [string, string] => [`access-control-${name}`, value])];
}
