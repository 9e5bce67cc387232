import type { FrontKind } from '../../../../protocol/purge/invalidation/fronts.ts';
import type { Endpoint } from '../../../config/units.ts';
import type { RequestHead } from '../../messages/messages.ts';
import type { Fields } from '../../semantics/fields.ts';

export interface FrontSettings {
  readonly kind: FrontKind;
  /** Name of this PoP. Its front sends it in `Presage-Front`. */
  readonly name: string;
  readonly address: Endpoint;
  readonly leaseSeconds: number;
  readonly log: string;
  /** Cache directory of nginx. */
  readonly cache: string;
  /** Authorizes downstream purges over HTTP. */
  readonly secret: string;
}

/** The values in the configuration of a front. */
export interface FrontLayout extends FrontSettings {
  readonly daemon: Endpoint;
  /** Daemons of other PoPs, nearest first. */
  readonly backups: readonly Endpoint[];
  /** Host names and patterns of all sites. */
  readonly hosts: readonly string[];
  /** Whether expired responses may be served while no daemon responds. */
  readonly servesStale: boolean;
}

export interface ConfigFile {
  /** The usual path on Debian. */
  readonly path: string;
  readonly content: string;
}

/** Permission for a front to reuse a response. */
export interface Lease {
  readonly seconds: number;
  /** Hashes of the site, URL and surrogate keys, as they appear in purges. */
  readonly tokens: readonly string[];
}

/** Removes responses from a front. Both methods throw unless the front has confirmed. */
export interface DownstreamPurger {
  /** Removes the responses with any of the tokens. `names` lists them, if the adapter has `nameOf`. */
  remove(tokens: readonly string[], names: readonly string[]): Promise<void>;
  removeAll(): Promise<void>;
}

/** The differences between the kinds of fronts. */
export interface Adapter {
  /** Default of `front.log`. */
  readonly log: string;
  /** Returns the response fields with a lease, or else with the instruction not to cache. */
  mark(fields: Fields, lease: Lease | undefined): Fields;
  /** Whether the front would cache a response correctly. Default: true. */
  canCache?(status: number, fields: Fields): boolean;
  /** Returns the name under which the front stores the response, if it cannot search by token. */
  nameOf?(request: Pick<RequestHead, 'url' | 'rawHeaders'>): string;
  purger?(settings: FrontSettings): DownstreamPurger;
  configure(layout: FrontLayout): ConfigFile[];
}
