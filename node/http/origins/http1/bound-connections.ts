import type { Limit } from '../../../../protocol/core/ports/metrics.ts';
import type { EventLoop, Timer } from '../../../platform/io.ts';
import type { SignIn } from '../../messages/sign-in.ts';
import type { OriginConnection } from './connection.ts';

/** Maximum wait for the next leg of a handshake, if the sign-in does not last, real ms. */
const LEG_MS = 30_000;

interface Idle {
  readonly connection: OriginConnection;
  readonly signIn: SignIn;
  readonly close: () => void;
  readonly late: Timer | undefined;
}

/** The idle connections to one origin that each belong to a sign-in. They end with the connection of their client. */
export class BoundConnections {
  readonly #limit: Limit;
  readonly #loop: EventLoop;
  /** By the id of the sign-in, least recently used first. */
  readonly #idle = new Map<string, Idle>();

  constructor(limit: Limit, loop: EventLoop) {
    this.#limit = limit;
    this.#loop = loop;
  }

  get size(): number {
    return this.#idle.size;
  }

  /** Keeps a connection for the next request of its sign-in. */
  keep(connection: OriginConnection, signIn: SignIn): void {
    const close = () => connection.destroy();
    if (signIn.ended.aborted) {
      close();
      return;
    }
    this.#idle.get(signIn.id)?.close();
    if (this.#idle.size >= this.#limit.max) this.#evict();
    signIn.ended.addEventListener('abort', close);
    const late = signIn.lasts ? undefined : this.#loop.timer(LEG_MS, close).unref();
    this.#idle.set(signIn.id, { connection, signIn, close, late });
  }

  /** Removes and returns the connection of a sign-in. */
  take({ id }: SignIn): OriginConnection | undefined {
    const idle = this.#idle.get(id);
    if (!idle) return undefined;
    this.#idle.delete(id);
    idle.signIn.ended.removeEventListener('abort', idle.close);
    this.#loop.cancel(idle.late);
    return idle.connection;
  }

  forget(connection: OriginConnection): void {
    const { signIn } = connection;
    if (signIn && this.#idle.get(signIn.id)?.connection === connection) this.take(signIn);
  }

  close(): void {
    for (const { close } of this.#idle.values()) close();
  }

  /** Closes the oldest connection of the network that has the most, so that none can sign out the others. */
  #evict(): void {
    const networks = [...Map.groupBy(this.#idle.values(), ({ signIn }) => signIn.network).values()];
    const [oldest] = networks.reduce((a, b) => (b.length > a.length ? b : a), []);
    this.#limit.reject();
    oldest?.close();
  }
}
