import type { PresageError } from '../../protocol/core/errors.ts';
import type { ActorRef, CreateBehavior, MailboxPolicy } from './actor.ts';
import { Cell, type KernelDeps } from './cell.ts';
import { type Intensity, type Strategy, Supervisor } from './supervisor.ts';

/** Part of a supervision tree: an actor, or a group of them under a supervisor. */
export type Branch = Pick<ActorRef<never>, 'name'> | Supervisor;

/**
 * The actors of one PoP. References are created first, so that actors can send messages to each other in any direction.
 * The tree then decides in which order they start, and which of them restart together.
 */
export class ActorSystem {
  readonly #deps: KernelDeps;
  readonly #cells: Pick<Cell<never>, 'name' | 'backlog'>[] = [];
  #root: Supervisor | undefined;

  constructor(deps: KernelDeps) {
    this.#deps = deps;
  }

  /** Creates the reference of an actor, which `run` defines. */
  reference<M>(name: string, mailbox: MailboxPolicy): ActorRef<M> {
    const cell = new Cell<M>(name, mailbox, this.#deps);
    this.#cells.push(cell);
    return cell;
  }

  /** Sets the behavior of an actor. `Own` includes the messages that the actor sends only to itself. */
  run<M extends Own, Own>(actor: ActorRef<M>, create: CreateBehavior<Own>): ActorRef<M> {
    if (actor instanceof Cell) actor.define(create);
    return actor;
  }

  group(name: string, strategy: Strategy, intensity: Intensity, branches: readonly Branch[]): Supervisor {
    const children = branches.flatMap((branch) =>
      branch instanceof Cell || branch instanceof Supervisor ? [branch] : [],
    );
    return new Supervisor({ name, strategy, intensity, children }, this.#deps);
  }

  /** Starts the tree. Calls `escalated` if the root reaches its restart limit; the process should then exit. */
  async start(root: Supervisor, escalated: (error: PresageError) => void): Promise<void> {
    this.#root = root;
    root.onFailure = escalated;
    await root.start();
  }

  async stop(deadlineMs: number): Promise<void> {
    await this.#root?.stop(deadlineMs);
  }

  /** Returns the number of queued messages by actor. */
  backlogs(): ReadonlyMap<string, number> {
    return new Map(this.#cells.map((cell) => [cell.name, cell.backlog]));
  }
}
