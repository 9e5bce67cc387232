import type { Stage } from '../stage.ts';
import type { Run } from './run.ts';

/** Real software with its users. It states no expectations: the direct run and the origin provide them. */
export interface Program<
  Built = unknown,
  Origin extends { readonly port: number } = { readonly port: number },
> {
  readonly name: string;
  /** Names for `installed`. */
  readonly needs: readonly string[];
  /** It gets a run of its own, and `advise` must propose it. */
  readonly preset?: string;
  /** Keys of a site in TOML that the manual recommends. They get a run of their own. */
  readonly rules?: string;
  /** Whether the advice also goes through a trial and `presage apply`, and a last run loses a PoP. */
  readonly isOperated?: boolean;
  /** Makes what all runs share, such as packages and bundles. */
  build?(stage: Stage): Promise<Built>;
  /** Starts a fresh origin on 127.0.0.1 for one run, whose clients reach the site at `url`. */
  start(setting: { stage: Stage; url: string; built: Built }): Promise<Origin>;
  scenario(run: Run, origin: Origin): Promise<void>;
}

export const program = <Built, Origin extends { readonly port: number }, Further>(
  definition: Program<Built, Origin> & Further,
): Program<Built, Origin> & Further => definition;
