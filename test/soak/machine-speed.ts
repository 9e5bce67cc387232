const WORK = JSON.stringify(Array.from({ length: 3_000 }, (_, id) => ({ id, names: [`file ${id}`] })));

function threadTime(): number {
  // Otherwise, Linux reports the time as of its last tick.
  process.cpuUsage();
  const { user, system } = process.threadCpuUsage();
  return user + system;
}

/** Times a fixed piece of work each second. The speed of a virtual machine changes with the load of its host. */
export class MachineSpeed {
  /** Processor times, µs. */
  readonly #times: number[] = [];

  constructor() {
    setInterval(() => {
      const before = threadTime();
      JSON.stringify(JSON.parse(WORK));
      this.#times.push(threadTime() - before);
    }, 1_000).unref();
  }

  /** Returns the pieces per second of processor time since the last call. */
  take(): number {
    const times = this.#times.splice(0);
    return (1e6 * times.length) / times.reduce((sum, time) => sum + time, 0);
  }
}
