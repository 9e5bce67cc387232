const BAR_CELLS = 30;
const ERASE_LINE = '\r\x1b[K';

type Screen = NodeJS.WritableStream & { readonly isTTY?: boolean };

/** Shows one line for each step of the demo and, on a terminal, a progress bar below them. */
export class View {
  readonly #screen: Screen;
  readonly #began = Date.now();
  #bar = '';

  constructor(screen: Screen) {
    this.#screen = screen;
  }

  /** Prints a permanent line with the elapsed time. */
  step(text: string): void {
    const elapsed = new Date(Date.now() - this.#began).toISOString().slice(15, 19);
    this.#screen.write(`${this.#bar && ERASE_LINE}${elapsed}  ${text}\n${this.#bar}`);
  }

  /** Shows the share of the load that has been played, 0 … 1. */
  progress(share: number): void {
    const cells = '█'.repeat(Math.round(share * BAR_CELLS)).padEnd(BAR_CELLS, '░');
    this.#draw(`      ${cells} ${Math.round(100 * share)} %`);
  }

  hideProgress(): void {
    this.#draw('');
  }

  #draw(bar: string): void {
    if (this.#screen.isTTY !== true || bar === this.#bar) return;
    this.#bar = bar;
    this.#screen.write(`${ERASE_LINE}${bar}`);
  }
}
