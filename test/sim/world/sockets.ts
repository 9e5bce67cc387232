import type { LookupAddress } from 'node:dns';
import type { Socket } from 'node:net';
import { Duplex } from 'node:stream';
import type { TLSSocket } from 'node:tls';
import type { Io, Timer } from '../../../node/platform/io.ts';
import type { ProcessLife, VirtualClock } from './clock.ts';
import type { ClientEnd, ServerEnd, Servers } from './server.ts';

// The machine below a PoP's client for origins: timers, names and sockets on virtual time. A socket behaves as Node's does
// with the option `onread`, so the product reads into its shared buffer, and chooses the length of its reads.

const systemError = (code: string): Error => Object.assign(new Error(code), { code });

interface VirtualTimer extends Timer {
  close(): void;
}

/** The `Io` of one run of a PoP. */
export class VirtualIo implements Io {
  readonly #pop: number;
  readonly #clock: VirtualClock;
  readonly #life: ProcessLife;
  readonly #servers: Servers;
  readonly #openFile: () => () => void;
  readonly #addresses = new Map<string, string>();
  readonly #hosts = new Map<string, string>();
  readonly #sockets = new Set<VirtualSocket>();

  /** @param openFile counts the file of a socket, until its result is called */
  constructor(
    pop: number,
    clock: VirtualClock,
    life: ProcessLife,
    servers: Servers,
    openFile: () => () => void,
  ) {
    this.#openFile = openFile;
    this.#pop = pop;
    this.#clock = clock;
    this.#life = life;
    this.#servers = servers;
  }

  now(): number {
    return this.#clock.now;
  }

  timer(delayMs: number, run: () => void): Timer {
    const clock = this.#clock;
    let dueAt = 0;
    let cancel: (() => void) | undefined;
    let isClosed = false;
    // A refresh only moves `dueAt`, because a cancelled event stays in the clock's heap.
    const arm = (at: number) => {
      const fire = () => {
        cancel = undefined;
        if (dueAt > at) arm(dueAt);
        else run();
      };
      cancel = clock.after(at - clock.now, this.#life.while(fire));
    };
    const timer: VirtualTimer = {
      refresh() {
        dueAt = clock.now + delayMs;
        if (!cancel && !isClosed) arm(dueAt);
      },
      unref: () => timer,
      close() {
        isClosed = true;
        cancel?.();
      },
    };
    timer.refresh();
    return timer;
  }

  cancel(timer: Timer | undefined): void {
    (timer as VirtualTimer | undefined)?.close();
  }

  immediate(run: () => void): void {
    // An event without a delay would share the turn of the one that schedules it, and so precede its promise callbacks.
    queueMicrotask(() => this.#clock.after(0, this.#life.while(run)));
  }

  /** Gives each name an address that counts as public, so that redirects may lead to it. */
  async lookup(host: string): Promise<LookupAddress[]> {
    const { size } = this.#addresses;
    const address = this.#addresses.get(host) ?? `11.0.${size >> 8}.${size & 255}`;
    this.#addresses.set(host, address);
    this.#hosts.set(address, host);
    return [{ address, family: 4 }];
  }

  connect(address: string, port: number): Socket {
    const socket = new VirtualSocket(this, this.#life);
    const server = this.#servers.serverAt(this.#hosts.get(address) ?? address, port);
    this.#sockets.add(socket.once('close', () => this.#sockets.delete(socket)));
    socket.once('close', this.#openFile());
    if (!server) this.immediate(() => socket.refused());
    else if (this.#life.alive) socket.server = server.accept(this.#pop, socket);
    return socket as unknown as Socket;
  }

  /** Encrypts nothing. The handshake takes a round trip. */
  secure({ socket }: { readonly socket: Socket }): TLSSocket {
    const { server } = socket as unknown as VirtualSocket;
    server?.ping(this.#life.while(() => socket.emit('secureConnect')));
    return socket as TLSSocket;
  }

  /** Closes the connections of a process that has ended. None of its code runs. */
  end(): void {
    for (const socket of this.#sockets) socket.server?.close();
  }
}

class VirtualSocket extends Duplex implements ClientEnd {
  server: ServerEnd | undefined;
  bytesRead = 0;
  readonly _handle = {
    useUserBuffer: (buffer: Buffer) => {
      this.#buffer = buffer;
    },
  };
  readonly #io: Io;
  readonly #life: ProcessLife;
  /** What has arrived, and is not read yet. */
  readonly #unread: Uint8Array[] = [];
  #ending: 'close' | 'reset' | undefined;
  #buffer: Buffer | undefined;
  #onRead: symbol | undefined;
  #isReading = false;
  #isScheduled = false;

  constructor(io: Io, life: ProcessLife) {
    super({ allowHalfOpen: false });
    this.#io = io;
    this.#life = life;
  }

  connected(): void {
    if (this.#life.alive && !this.destroyed) this.emit('connect');
  }

  refused(): void {
    if (this.#life.alive) this.destroy(systemError('ECONNREFUSED'));
  }

  received(parts: readonly Uint8Array[]): void {
    this.#unread.push(...parts);
    this.#schedule();
  }

  ended(how: 'close' | 'reset'): void {
    this.#ending = how;
    this.#schedule();
  }

  override pause(): this {
    this.#isReading = false;
    return super.pause();
  }

  override resume(): this {
    this.#isReading = true;
    this.#schedule();
    return super.resume();
  }

  override _read(): void {
    this.#isReading ||= !this.isPaused();
    this.#schedule();
  }

  override _write(piece: Buffer, _encoding: string, done: () => void): void {
    // Copy the piece, because its buffer may be used again once it is written.
    if (piece.length > 0) this.server?.write(Buffer.from(piece));
    done();
  }

  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    this.#unread.length = 0;
    this.server?.close();
    done(error);
  }

  setNoDelay(): this {
    return this;
  }

  setKeepAlive(): this {
    return this;
  }

  ref(): this {
    return this;
  }

  unref(): this {
    return this;
  }

  /** Each read has a turn of its own, because Node runs promise callbacks between two reads. */
  #schedule(): void {
    if (this.#isScheduled || !this.#isReading || (this.#unread.length === 0 && !this.#ending)) return;
    this.#isScheduled = true;
    this.#io.immediate(this.#read);
  }

  readonly #read = (): void => {
    this.#isScheduled = false;
    const [buffer, unread] = [this.#buffer, this.#unread];
    if (!this.#isReading || !buffer || this.destroyed) return;
    if (unread.length === 0) {
      if (this.#ending === 'reset') this.destroy(systemError('ECONNRESET'));
      else this.push(null);
      this.#ending = undefined;
      return;
    }
    let length = 0;
    for (let part = unread[0]; part && length < buffer.length; part = unread[0]) {
      const taken = Math.min(part.length, buffer.length - length);
      buffer.set(part.subarray(0, taken), length);
      length += taken;
      if (taken < part.length) unread[0] = part.subarray(taken);
      else unread.shift();
    }
    this.bytesRead += length;
    this.server?.read(length);
    this.#onRead ??= Object.getOwnPropertySymbols(this).find(
      ({ description }) => description === 'kBufferCb',
    );
    const onRead = Reflect.get(this, this.#onRead!) as (length: number) => unknown;
    if (onRead(length) === false) this.#isReading = false;
    this.#schedule();
  };
}
