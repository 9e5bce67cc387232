import type { Genesis } from '../../protocol/cluster/membership/genesis.ts';
import {
  isDecidable,
  type Revocation,
  verifyRevocations,
} from '../../protocol/cluster/membership/revocation.ts';
import { operationBytesMax } from '../../protocol/consensus/decision/proposal.ts';
import { encodeOperation } from '../../protocol/consensus/decision/roster.ts';
import { codeOf, PresageError } from '../../protocol/core/errors.ts';
import type { Log } from '../../protocol/core/ports/log.ts';
import type { DocumentExchange } from './document-exchange.ts';
import { type RevocationPaths, readRevocations } from './files.ts';

export interface RevocationsOptions {
  /** Undefined for a standalone PoP. */
  readonly trust: { readonly operatorKey: Uint8Array; readonly genesis: Genesis } | undefined;
  readonly paths: RevocationPaths;
}

/**
 * Tracks the newest revocation list. The peer exchange spreads a list and closes connections immediately. Consensus
 * then removes the revoked PoPs from the roster, at the same height on every PoP.
 */
export class Revocations {
  readonly #options: RevocationsOptions;
  readonly #log: Log;
  #newest: { readonly version: number; readonly signed: Uint8Array } | undefined;
  #documents: DocumentExchange | undefined;
  #revoke: (signed: Uint8Array) => void = () => undefined;
  /** Highest decided version that this PoP has requested from peers. */
  #wanted = 0;
  #warned = 0;
  #revoked: readonly Revocation[] = [];
  readonly #watchers: (() => void)[] = [];

  constructor(options: RevocationsOptions, { log }: { log: Log }) {
    this.#options = options;
    this.#log = log;
  }

  get revoked(): readonly Revocation[] {
    return this.#revoked;
  }

  /** Calls `changed` after each newer list. */
  watch(changed: () => void): void {
    this.#watchers.push(changed);
  }

  /** Records a list that the network has applied. */
  learned(signed: Uint8Array): void {
    const { trust } = this.#options;
    if (!trust) return;
    const { version, revoked } = verifyRevocations(signed, trust.operatorKey, trust.genesis);
    if (version <= (this.#newest?.version ?? 0)) return;
    this.#newest = { version, signed };
    this.#revoked = revoked;
    for (const changed of this.#watchers) changed();
  }

  /** Starts serving the list to peers. `revoke` must apply a list to the network. */
  connect(documents: DocumentExchange, revoke: (signed: Uint8Array) => void): void {
    this.#documents = documents;
    this.#revoke = revoke;
    documents.offer((wanted) =>
      wanted.kind === 'revocations' && this.#newest && this.#newest.version >= wanted.version
        ? this.#newest.signed
        : undefined,
    );
  }

  /** Returns the operation that proposes the newest list, if it is undecided and fits the limit for `members` PoPs. */
  operationFor(decided: number, members: number): Uint8Array | undefined {
    const newest = this.#newest;
    if (!newest || newest.version <= decided || !isDecidable(newest.signed)) return undefined;
    const operation = encodeOperation({ kind: 'ban', revocations: newest.signed });
    if (operation.length <= operationBytesMax(members)) return operation;
    if (this.#warned < newest.version) {
      this.#warned = newest.version;
      const size = { bytes: operation.length, most: operationBytesMax(members) };
      this.#log.warn('revocation list is too long for consensus; only the peer exchange spreads it', size);
    }
    return undefined;
  }

  /** Fetches the decided version from peers if it is missing. Call this after every decision. */
  decided(version: number): void {
    const { trust } = this.#options;
    const documents = this.#documents;
    if (!trust || !documents || version <= (this.#newest?.version ?? 0) || version <= this.#wanted) return;
    this.#wanted = version;
    const accept = (signed: Uint8Array) => {
      if (verifyRevocations(signed, trust.operatorKey, trust.genesis).version >= version) return signed;
      throw new PresageError('ADMIT_CERTIFICATE', 'the peer sent an older revocation list than requested');
    };
    const needed = () => version > (this.#newest?.version ?? 0) && version >= this.#wanted;
    void documents.obtain({ kind: 'revocations', version }, accept, needed).then((signed) => {
      if (signed) this.#revoke(signed);
    });
  }

  /** Reloads `cluster.revocations` on SIGHUP. An older list has no effect. */
  async reread(): Promise<void> {
    try {
      const signed = await readRevocations(this.#options.paths);
      if (signed) this.#revoke(signed);
    } catch (error) {
      this.#log.error('cluster.revocations cannot be read; keeping the active list', {
        code: codeOf(error),
        error,
      });
    }
  }
}
