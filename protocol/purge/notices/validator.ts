import { PresageError } from '../../core/errors.ts';
import { type Notice, type UnverifiedNotice, verifyNotice } from './notice.ts';
import type { NoticesOptions } from './steps.ts';

/**
 * Maximum number of notices of issuers without a valid certificate, over all such issuers. Purges of a PoP that has
 * left stay valid, and peers forward them. A peer must not fill the memory with notices of PoPs that never existed.
 */
const MAX_UNCERTIFIED = 16_384;

/** The valid notices of a message. */
export interface Accepted {
  /** Ids of the notices that are in effect now, or replaced by one that is. */
  readonly known: readonly string[];
  readonly fresh: readonly Notice[];
  readonly replaced: readonly Notice[];
}

type ValidatorOptions = Pick<NoticesOptions, 'ledger' | 'verify' | 'certified'>;

/** Verifies notices of other PoPs, checks limits, and puts them into effect. */
export class NoticeValidator {
  readonly #options: ValidatorOptions;

  constructor(options: ValidatorOptions) {
    this.#options = options;
  }

  /** Reads a notice. The signature is verified only the first time, because notices arrive by several paths. */
  open(unverified: UnverifiedNotice): Notice {
    const { ledger, verify } = this.#options;
    const notice = ledger.read(unverified);
    const known = ledger.get(notice.issuer, notice.id);
    if (known && Buffer.compare(known.bytes, notice.bytes) === 0) return known;
    verifyNotice(notice, verify);
    return notice;
  }

  /** Puts notices into effect. Those that exceed a limit are reported to `fault` and left out. */
  accept(notices: readonly Notice[], now: number, fault: (error: unknown, notice: Notice) => void): Accepted {
    const known: string[] = [];
    const fresh: Notice[] = [];
    const replaced: Notice[] = [];
    for (const notice of notices) {
      try {
        this.#check(notice, now);
        const earlier = this.#options.ledger.apply(notice);
        known.push(notice.id);
        if (!earlier) continue;
        fresh.push(notice);
        replaced.push(...earlier);
      } catch (error) {
        fault(error, notice);
      }
    }
    return { known, fresh, replaced };
  }

  #check(notice: Notice, now: number): void {
    const { ledger, certified } = this.#options;
    const { issuer, id } = notice;
    if (ledger.get(issuer, id)) return;
    const kind = ledger.kind(notice.kind);
    if (!certified(issuer)) {
      let count = 0;
      for (const row of ledger.digest()) if (!certified(row.issuer)) count += row.count;
      if (!kind.outlivesCertificate || count >= MAX_UNCERTIFIED)
        throw new PresageError('PEER_UNKNOWN', `a notice of ${issuer}, which has no valid certificate`);
    }
    kind.checkLimits(notice, now, certified(issuer));
  }
}
