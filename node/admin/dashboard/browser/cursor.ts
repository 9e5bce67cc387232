import { display } from './display.ts';

const KEY_STEPS: Readonly<Record<string, number>> = {
  ArrowLeft: -1,
  ArrowRight: 1,
  PageDown: -10,
  PageUp: 10,
  Home: Number.NEGATIVE_INFINITY,
  End: Number.POSITIVE_INFINITY,
};

const plotOf = ({ target }: Event) =>
  target instanceof Element ? target.closest<SVGElement>('.plot') : null;

function timeAt({ dataset, ariaValueMax }: SVGElement, index: number): number {
  const nearest = Math.max(0, Math.min(Number(ariaValueMax), Math.round(index)));
  return Number(dataset.start) + nearest * Number(dataset.step);
}

/** Lets pointer and keyboard select a moment in the charts. Calls `changed` after each move. */
export function followCursor(changed: () => void): void {
  const select = (at: number | undefined) => {
    if (at === display.cursor) return;
    display.cursor = at;
    changed();
  };
  const point = (event: PointerEvent) => {
    const plot = plotOf(event);
    if (!plot) return select(undefined);
    const { left, width } = plot.getBoundingClientRect();
    select(timeAt(plot, ((event.clientX - left) / width) * Number(plot.ariaValueMax)));
  };
  addEventListener('pointermove', point);
  addEventListener('pointerdown', point);
  addEventListener('keydown', (event) => {
    const plot = plotOf(event);
    const step = KEY_STEPS[event.key];
    if (event.key === 'Escape' || event.key === 'Tab') select(undefined);
    if (!plot || step === undefined) return;
    event.preventDefault();
    select(timeAt(plot, Number(plot.ariaValueNow) + step));
  });
}
