import { readFile } from 'node:fs/promises';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import type { Config } from '../../config/config.ts';
import { type Endpoint, printEndpoint } from '../../config/units.ts';
import { unreadable } from '../../config/unreadable.ts';
import { decodeWritten } from '../../config/written-text.ts';
import type { OutgoingProxy } from '../../platform/outgoing-proxy.ts';
import type { Connector, ConnectorStatus, Mention } from './connector.ts';
import {
  type SignaledResource,
  SignalValidator,
  type SignalValidatorDeps,
  type SignalVerdict,
  type SourceCounts,
} from './validator.ts';
import type { Webhook } from './webhook.ts';

export interface SignalSourcesDeps extends SignalValidatorDeps, Pick<World, 'log' | 'random'> {
  readonly proxy?: OutgoingProxy | undefined;
}

/** State and counts of a source, for `status`. */
export interface SignalSourceRow extends SourceCounts {
  /** `listening` for sources that call this PoP: the webhook and RPC. */
  readonly state: ConnectorStatus['state'] | 'listening';
  readonly failures: number;
  readonly code: string | undefined;
}

/** Minimum length of the webhook secret, characters. Shorter secrets can be guessed by brute force. */
const SECRET_LENGTH_MIN = 16;
const RPC = 'rpc';

/** The configured signal sources; none by default. Signals can always be sent by RPC. */
export class SignalSources {
  readonly #validator: SignalValidator;
  readonly #connectors: Connector[] = [];
  #webhook: Webhook | undefined;

  private constructor(validator: SignalValidator) {
    this.#validator = validator;
  }

  /** Opens the configured sources. Throws `CONFIG_INVALID`. */
  static async open(config: Config['signals'], deps: SignalSourcesDeps): Promise<SignalSources> {
    const validator = new SignalValidator(deps);
    const sources = new SignalSources(validator);
    const connecting = {
      ...deps,
      concerns: (url: string) => validator.concerns(url),
      take: (source: string, mentions: readonly Mention[]) => validator.take(source, mentions),
    };
    // The imports are dynamic, so that unused sources are never loaded.
    const { listen, secret } = config.webhook;
    if (listen !== undefined) {
      const { listenWebhook } = await import('./webhook.ts');
      sources.#webhook = await listenWebhook({ listen, secret: await readWebhookSecret(secret) }, connecting);
      deps.log.info('signal webhook listening', { address: printEndpoint(sources.#webhook.address) });
    }
    for (const server of config.mastodon) {
      const { pollMastodon } = await import('./mastodon.ts');
      sources.#connectors.push(pollMastodon({ server }, connecting));
    }
    if (config.jetstream !== undefined) {
      const { JetstreamConnector } = await import('./jetstream.ts');
      sources.#connectors.push(new JetstreamConnector({ url: config.jetstream }, connecting));
    }
    return sources;
  }

  /** Address of the webhook, if it is configured. */
  get webhook(): Endpoint | undefined {
    return this.#webhook?.address;
  }

  /** Submits a signal received by RPC. Throws the errors of `SignalValidator.resolve`. */
  tell(mention: Mention): { readonly resource: SignaledResource; readonly verdict: SignalVerdict } {
    const resource = this.#validator.resolve(mention.url);
    const [verdict = 'INTERNAL'] = this.#validator.take(RPC, [mention]);
    return { resource, verdict };
  }

  /** Returns one row per source, sorted by name. */
  rows(): SignalSourceRow[] {
    const rows = new Map<string, SignalSourceRow>();
    const none = { taken: 0, repeated: 0, refused: 0, lastAt: undefined };
    const listening = { state: 'listening', failures: 0, code: undefined } as const;
    if (this.#webhook) rows.set('webhook', { source: 'webhook', ...none, ...listening });
    for (const connector of this.#connectors) {
      const { source, state, failures, code } = connector.status();
      rows.set(source, { source, ...none, state, failures, code });
    }
    for (const counts of this.#validator.counts())
      rows.set(counts.source, { ...listening, ...rows.get(counts.source), ...counts });
    return [...rows.values()].sort((a, b) => (a.source < b.source ? -1 : 1));
  }

  async close(): Promise<void> {
    await Promise.all([...this.#connectors.map((connector) => connector.close()), this.#webhook?.close()]);
  }
}

/** Reads the file that `signals.webhook.secret` names. Throws `CONFIG_INVALID`. */
export async function readWebhookSecret(path: string | undefined): Promise<Uint8Array> {
  if (path === undefined) {
    throw new PresageError(
      'CONFIG_INVALID',
      'signals.webhook.listen is set, but signals.webhook.secret is not: name a file that holds a secret',
    );
  }
  let text: string;
  try {
    text = decodeWritten(await readFile(path)).trim();
  } catch (error) {
    throw new PresageError(
      'CONFIG_INVALID',
      `signals.webhook.secret: ${unreadable(path, error).message}`,
      {},
      error,
    );
  }
  if (text.length < SECRET_LENGTH_MIN) {
    throw new PresageError(
      'CONFIG_INVALID',
      `signals.webhook.secret: ${path} holds fewer than ${SECRET_LENGTH_MIN} characters`,
    );
  }
  return Buffer.from(text);
}
