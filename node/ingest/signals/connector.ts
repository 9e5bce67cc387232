import type { Random } from '../../../protocol/core/ports/random.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import type { OutgoingProxy } from '../../platform/outgoing-proxy.ts';

/** A URL that a source reports, before validation. */
export interface Mention {
  readonly url: string;
  /** On the source's own scale, above zero. */
  readonly strength: number;
  /** Time of the mention, demand ms. Defaults to now. */
  readonly at?: number | undefined;
  readonly region?: string | undefined;
}

/** State of a connector, for `status`. */
export interface ConnectorStatus {
  readonly source: string;
  /** `waiting` until the first success or failure. */
  readonly state: 'waiting' | 'connected' | 'failing';
  /** Number of URLs received, including those of other sites. */
  readonly mentions: number;
  readonly failures: number;
  /** Code of the last failure. */
  readonly code: string | undefined;
}

/** A signal source that this PoP polls or subscribes to. */
export interface Connector {
  status(): ConnectorStatus;
  close(): Promise<void> | void;
}

export interface ConnectorDeps extends Pick<World, 'clock' | 'log' | 'metrics' | 'random'> {
  readonly proxy?: OutgoingProxy | undefined;
  /** Whether a URL belongs to one of our sites. Connectors need not track other URLs. */
  concerns(url: string): boolean;
  take(source: string, mentions: readonly Mention[]): void;
}

/** Delays vary by up to this fraction, so that the PoPs of a cluster do not contact a source at the same time. */
const JITTER = 0.2;

export const jittered = (ms: number, random: Random): number => ms * (1 + JITTER * (2 * random.float() - 1));

/** State that connectors have in common. */
export class ConnectorState {
  readonly source: string;
  #state: ConnectorStatus['state'] = 'waiting';
  #mentions = 0;
  #failures = 0;
  #failuresInRow = 0;
  #code: string | undefined;

  constructor(source: string) {
    this.source = source;
  }

  /** Number of failures since the last success. */
  get failuresInRow(): number {
    return this.#failuresInRow;
  }

  succeeded(mentions: number): void {
    this.#state = 'connected';
    this.#mentions += mentions;
    this.#failuresInRow = 0;
  }

  failed(code: string): void {
    this.#state = 'failing';
    this.#failures += 1;
    this.#failuresInRow += 1;
    this.#code = code;
  }

  status(): ConnectorStatus {
    return {
      source: this.source,
      state: this.#state,
      mentions: this.#mentions,
      failures: this.#failures,
      code: this.#code,
    };
  }
}
