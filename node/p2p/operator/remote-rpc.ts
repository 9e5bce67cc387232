import { randomBytes } from 'node:crypto';
import { RPC_CALL } from '../../../protocol/admin/operator/rpc-call.ts';
import { coded, codeOf, PresageError } from '../../../protocol/core/errors.ts';
import { type ClusterLink, NO_REPLY } from './link.ts';
import type { FoundPop } from './survey.ts';

/** Errors after which another PoP may do better, and with which no method has run. */
const TRY_ANOTHER = ['PEER_INCOMPATIBLE', 'RPC_METHOD', 'CONTENT_FORBIDDEN'];
/** Number of calls in a row that may fail while a method is running. */
const LOST_MAX = 2;

export interface PopChoice {
  /** Name or peer id of the only PoP that may be asked. */
  readonly on?: string | undefined;
  /** The same for the PoP that is asked first. */
  readonly preferred?: string | undefined;
}

/** Returns the result in a JSON-RPC response, or throws its error. */
export type ReadResponse<T> = (response: string) => T;

/**
 * Sends JSON-RPC requests to one PoP of a cluster; see `rpc-call.ts`. It keeps to the PoP that has answered last, because
 * drafts and tails live there. After a failure of the connection, the next request looks for the PoPs again.
 */
export class RemoteRpc {
  /** Name of the PoP that has answered last. */
  answeredBy: string | undefined;
  readonly #connect: () => Promise<ClusterLink>;
  readonly #choice: PopChoice;
  #link: Promise<ClusterLink> | undefined;

  constructor(connect: () => Promise<ClusterLink>, choice: PopChoice) {
    this.#connect = connect;
    this.#choice = choice;
  }

  /** Throws the error of the method, `CLUSTER_UNREACHABLE`, `OPERATOR_REFUSED` or `PEER_INCOMPATIBLE`. */
  async send<T>(body: string, read: ReadResponse<T>, signal: AbortSignal): Promise<T> {
    this.#link ??= this.#connect();
    const opening = this.#link;
    try {
      return await this.#askOne(await opening, body, read, signal);
    } catch (error) {
      const isLost =
        NO_REPLY.includes(codeOf(error)) ||
        (await opening.then(
          () => false,
          () => true,
        ));
      if (isLost && this.#link === opening) await this.close();
      throw error;
    }
  }

  async close(): Promise<void> {
    const opening = this.#link;
    this.#link = undefined;
    await (await opening?.catch(() => undefined))?.close();
  }

  async #askOne<T>(link: ClusterLink, body: string, read: ReadResponse<T>, signal: AbortSignal): Promise<T> {
    const failures: PresageError[] = [];
    for (const pop of await this.#candidates(link)) {
      try {
        const result = read(await exchange(link, pop, body, signal));
        this.answeredBy = pop.name;
        return result;
      } catch (thrown) {
        const error = coded(thrown);
        if (NO_REPLY.includes(error.code))
          throw new PresageError(
            'CLUSTER_UNREACHABLE',
            `${pop.name} has stopped replying (${error.message})`,
            {
              remedy: 'Repeat the command. If it changes something, it may have done so already.',
            },
          );
        if (!TRY_ANOTHER.includes(error.code)) throw error;
        failures.push(error.code === 'PEER_INCOMPATIBLE' ? tooOld(pop) : error);
      }
    }
    throw failures.find(({ code }) => code !== 'PEER_INCOMPATIBLE') ?? failures[0];
  }

  /** Returns the PoPs to ask, in order. Throws if there is none. */
  async #candidates(link: ClusterLink): Promise<FoundPop[]> {
    const { pops } = link;
    const { on, preferred } = this.#choice;
    const isCalled = (name: string | undefined) => (one: FoundPop) => one.name === name || one.pop === name;
    const allowed = on === undefined ? pops : pops.filter(isCalled(on));
    if (allowed.length === 0)
      throw new PresageError(
        'CONFIG_INVALID',
        `--on ${on}: the PoPs are ${pops.map(({ name }) => name).join(', ')}`,
      );
    const reached = await link.directPops(pops.filter(isCalled(on ?? preferred)));
    const direct = allowed.filter((one) => reached.includes(one));
    const isFirst = isCalled(this.answeredBy ?? preferred);
    if (direct.length > 0) return [...direct.filter(isFirst), ...direct.filter((one) => !isFirst(one))];
    const reasons = allowed.map(
      ({ name, failure }) => `${name}: ${failure?.message ?? 'only other PoPs reach it'}`,
    );
    throw new PresageError('CLUSTER_UNREACHABLE', reasons.join('\n'), {
      remedy:
        'Check that it runs, and that this computer reaches its port for peers. Without --on, another PoP answers.',
    });
  }
}

const tooOld = ({ name, release }: FoundPop): PresageError =>
  new PresageError(
    'PEER_INCOMPATIBLE',
    `${name} is starting, or its release ${release} takes no commands from another machine`,
    {
      remedy: 'Upgrade a PoP, or run the command on its machine.',
    },
  );

/** Sends a request to a PoP, and waits for its response. */
async function exchange(
  link: ClusterLink,
  pop: FoundPop,
  body: string,
  signal: AbortSignal,
): Promise<string> {
  const id = randomBytes(16);
  let response = await link.call(pop, RPC_CALL, { id, body: Buffer.from(body) });
  for (let lost = 0; response === null;) {
    if (signal.aborted) throw new PresageError('ASK_TIMEOUT', `${pop.name} has not finished in time`);
    try {
      response = await link.call(pop, RPC_CALL, { id, body: null });
      lost = 0;
    } catch (error) {
      if (!NO_REPLY.includes(codeOf(error)) || ++lost > LOST_MAX) throw error;
    }
  }
  return Buffer.from(response).toString();
}
