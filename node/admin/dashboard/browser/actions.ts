import type { Overview, PopRow } from '../api.ts';
import type { DialogAction } from './dialog.ts';
import { counted, DAY, dateAndTime, duration, HOUR, MINUTE, number, percent, size } from './format.ts';
import { html } from './markup.ts';
import { call, RpcError } from './rpc.ts';

/** `subject` is the PoP or the key of the resource that the page shows; empty without one. */
type CreateAction = (subject: string, overview: Overview) => DialogAction;

const purge: CreateAction = (subject) => ({
  form: {
    title: 'Purge',
    fields: html`<fieldset aria-label="Purge by">
        <label><input type="radio" name="kind" value="url" checked>URL</label>
        <label><input type="radio" name="kind" value="tag">Surrogate key</label>
        <label><input type="radio" name="kind" value="prefix">Prefix</label>
      </fieldset>
      <input name="target" required value="${subject}" aria-label="What to purge">
      <label><input type="checkbox" name="soft">Keep it, but revalidate it before the next use</label>`,
  },
  async ask({ kind = 'url', target = '', soft }) {
    const params = { [kind]: target, soft: soft !== undefined };
    const { warning } = await call('purge', { ...params, dryRun: true });
    const affected = await affectedBy(kind, target);
    return {
      question: `Purge ${target} at all PoPs?`,
      effect: `This ${soft ? 'expires' : 'removes'} ${affected}. The next clients wait for the origin.`,
      warning,
      answer: 'Purge it',
      isDangerous: true,
      perform: () => call('purge', params),
    };
  },
  next: '#/purges',
});

async function affectedBy(kind: string, target: string): Promise<string> {
  if (kind === 'tag') return 'all responses with this surrogate key, on all sites';
  if (kind === 'prefix') return 'all responses whose URL starts with this text';
  const [found] = (await call('spread', { resource: target })).resources;
  if (!found?.responses) return 'all responses for this URL, but no PoP reports one';
  return `${counted(found.responses, 'response')} (${size(found.responses * (found.size ?? 0))})`;
}

const announce: CreateAction = (subject, { regions, now, demandNow, demandSpeed }) => ({
  form: {
    title: 'Announce demand',
    fields: html`<label>URL<input name="url" required value="${subject}"></label>
      <label>Starts at<input name="start" type="datetime-local" required></label>
      <label>Requests expected in the first hour<input name="expect" type="number" min="1" max="2000000000"></label>
      <label>From<select name="region">
        <option value="">all regions</option>${regions.map((region) => html`<option>${region}</option>`)}
      </select></label>`,
  },
  async ask({ url = '', start = '', expect, region }) {
    const startsAt = new Date(start).getTime();
    if (!(startsAt > 0 && startsAt < now + 365 * DAY))
      throw new RpcError('RPC_PARAMS', 'Choose a start within a year from now.');
    // This fails for a text that is no URL of a site.
    await call('spread', { resource: url });
    const at = Math.round(demandNow + (startsAt - now) * demandSpeed);
    return {
      question: `Replicate ${url} to the PoPs before ${dateAndTime(startsAt)}?`,
      effect:
        startsAt < now - MINUTE
          ? 'This time has passed. An announcement has an effect only until ten minutes after its start.'
          : 'The PoPs replicate it in the ten minutes before, mostly from each other. Client traffic has priority.',
      answer: 'Announce it',
      perform: () =>
        call('announce', { url, at, ...(expect && { expect: Number(expect) }), ...(region && { region }) }),
    };
  },
  next: '#/',
});

const drain: CreateAction = (name) => ({
  form: {
    title: `Drain ${name}`,
    fields: html`<label>Reason, for your colleagues<input name="reason" maxlength="200" required></label>
      <label>Ends<select name="forMs">
        <option value="${30 * MINUTE}">in 30 minutes</option>
        <option value="${2 * HOUR}">in 2 hours</option>
        <option value="">when I undo it</option>
      </select></label>`,
  },
  async ask({ reason = '', forMs }) {
    const { pops } = await call('overview', {});
    const pop = pops.find((one) => one.name === name);
    const serving = pops.filter(({ region, state }) => region === pop?.region && state === 'up');
    const isLast = pop?.state === 'up' && serving.length === 1;
    return {
      question: isLast ? `Drain ${name}, the last PoP in ${pop.region}?` : `Drain ${name}?`,
      effect: drainEffect(pop, pops),
      answer: `Drain ${name}`,
      isDangerous: true,
      perform: () =>
        call('drain', { pop: name, reason, wait: false, ...(forMs && { forMs: Number(forMs) }) }),
    };
  },
  next: '#/',
});

function drainEffect(pop: PopRow | undefined, pops: readonly PopRow[]): string {
  if (pop?.state !== 'up') return 'It has no clients now, and gets none until the drain ends.';
  if (!pop.fallback) return 'No other PoP can take its clients, so DNS will keep sending them to it.';
  const { name, extraMs, byDns } = pop.fallback;
  if (!byDns)
    return `No PoP has had a DNS query within an hour, so only your own routing can send its clients to ${name}.`;
  const load = pops.find((other) => other.name === name)?.report?.load;
  return [
    `${number(pop.report?.requestsPerSecond ?? 0)} requests per second go to ${name}`,
    load === undefined ? '.' : `, whose load is ${percent(load)}.`,
    extraMs > 0 ? ` Their clients wait ${duration(extraMs)} longer.` : '',
  ].join('');
}

const undrain: CreateAction = (name) => ({
  ask: () => ({
    question: `Send clients to ${name} again?`,
    effect: 'They return as DNS responses expire, within a minute.',
    answer: `Undrain ${name}`,
    perform: () => call('undrain', { pop: name }),
  }),
  next: '#/',
});

export const ACTIONS: Readonly<Record<string, CreateAction>> = { purge, announce, drain, undrain };
