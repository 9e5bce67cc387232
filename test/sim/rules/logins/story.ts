import { inspect } from 'node:util';
import { ARRIVAL_ID, EXCHANGE_ID, TOKEN_PREFIX } from '../history.ts';
import type { Violation } from './oracle/case.ts';
import type { Arrival, Exchange, Recording, Request } from './record.ts';

const SHOWN_HEADERS = /^(?:cookie|authorization|x-key|x-app|range|accept-encoding|if-.*|cache-control)$/;

const inline = (value: object): string =>
  inspect(value, { breakLength: Number.POSITIVE_INFINITY, compact: true, depth: 4 });

/** Returns all that has happened to the page of a violation, one event per line. */
export function storyOf({ plot, exchanges, arrivals }: Recording, { what, where, page }: Violation): string {
  const { seed, pages, steps, ...cluster } = plot;
  const events: (readonly [at: number, text: string])[] = [
    ...steps
      .filter((step) => step.type === 'kill' || (step.type !== 'visit' && step.page === page))
      .map(({ at, page: _, type, ...rest }) => [at, `${type} ${inline(rest)}`] as const),
    ...exchanges
      .filter((one) => one.page === page)
      .flatMap((one) => [[one.startedAt, sending(one)] as const, [one.endedAt, receiving(one)] as const]),
    ...arrivals.filter((one) => one.page === page).map((one) => [one.at, arriving(one)] as const),
  ];
  const lines = [
    `seed ${seed}, ${what} (${where})`,
    `  cluster ${inline(cluster)}`,
    `  page ${inline(page)}`,
    ...events.sort(([a], [b]) => a - b).map(([at, text]) => `${(at / 1000).toFixed(3).padStart(9)} ${text}`),
  ];
  return `${lines.join('\n').replaceAll(`${TOKEN_PREFIX}-`, '')}\n`;
}

function requestText({ method, target, headers }: Request): string {
  const shown = Object.entries(headers).filter(([name]) => SHOWN_HEADERS.test(name));
  return [
    method + target.replace(/^.*?\/p\d+x[^/?]*/, ''),
    ...shown.map(([name, value]) => `[${name}: ${value}]`),
  ].join(' ');
}

function sending({ id, request, visit: { person, pauseMs, leavesMs } }: Exchange): string {
  const notes = [
    person.has.includes('address') && 'from a listed address',
    pauseMs && `pauses for ${pauseMs} ms`,
    leavesMs && `leaves after ${leavesMs} ms`,
  ];
  return [`${id} of person ${person.id} at PoP ${person.pop}: ${requestText(request)}`, ...notes]
    .filter(Boolean)
    .join(', ');
}

function receiving({ id, received }: Exchange): string {
  if (!received) return `${id} gets nothing`;
  const { status, headers, stamps, bytes, isWhole } = received;
  const parts = [
    `${id} gets ${status}`,
    headers[ARRIVAL_ID] && `of #${headers[ARRIVAL_ID]}`,
    ...stamps.map(({ text }) => text),
    headers['x-renewed-token'],
    headers['set-cookie'],
    headers.etag,
    !isWhole && `cut after ${bytes} bytes`,
    headers['cache-status'] && `(${headers['cache-status']})`,
  ];
  return parts.filter(Boolean).join(' ');
}

const arriving = ({ id, sender, request, status, headers, fault }: Arrival): string =>
  `    origin #${id} from PoP ${sender ?? '?'} for ${request.headers[EXCHANGE_ID] ?? 'no client'}: ${requestText(request)} -> ${fault ?? status} ${headers['set-cookie'] ?? ''}`.trimEnd();
