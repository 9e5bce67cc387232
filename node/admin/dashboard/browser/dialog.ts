import { byId, valuesOf } from './dom.ts';
import { html, type Markup, type MarkupContent } from './markup.ts';
import { RpcError } from './rpc.ts';

/** A change to the cluster: an optional form, then a question. Only the answer to the question acts. */
export interface DialogAction {
  readonly form?: { readonly title: string; readonly fields: MarkupContent };
  ask(values: Readonly<Record<string, string>>): Question | Promise<Question>;
  /** Address of the view that shows the result. */
  readonly next: string;
}

export interface Question {
  readonly question: string;
  /** The effect on clients. */
  readonly effect: string;
  readonly warning?: string | undefined;
  /** Label of the button that acts. */
  readonly answer: string;
  readonly isDangerous?: boolean;
  perform(): Promise<unknown>;
}

const dialog = byId('dialog', HTMLDialogElement);

/** Leads the operator through an action. Returns whether it was performed. */
export async function confirmAction({ form, ask }: DialogAction): Promise<boolean> {
  dialog.showModal();
  const asked = await (form ? step(form.title, form.fields, html`<button>Continue</button>`, ask) : ask({}));
  if (!asked) return false;
  const { question, effect, warning, answer, isDangerous, perform } = asked;
  const button = html`<button value="go" class="${isDangerous && 'danger'}">${answer}</button>`;
  if (
    (await step(
      question,
      html`<p>${effect}</p>${warning && html`<p class="warning">${warning}</p>`}`,
      button,
      perform,
    )) === undefined
  )
    return false;
  dialog.close();
  return true;
}

/** Shows a form until `submit` succeeds. Returns its result, or undefined if the operator cancels. */
function step<T>(
  heading: string,
  content: MarkupContent,
  button: Markup,
  submit: (values: Record<string, string>) => T | Promise<T>,
): Promise<T | undefined> {
  dialog.innerHTML = html`<form id="step"><h2 id="question">${heading}</h2>${content}
    <p id="failure" class="lost" role="alert" hidden></p>
    <div class="buttons">${button}<button id="cancel" type="button">Cancel</button></div></form>`.text;
  const form = byId('step', HTMLFormElement);
  const failure = byId('failure', HTMLElement);
  const cancel = byId('cancel', HTMLElement);
  // A question starts on "Cancel", so that pressing Enter twice does not act.
  (form.querySelector<HTMLElement>('[required]') ?? cancel).focus();
  cancel.onclick = () => dialog.close();
  // The second half of a double click on the previous step must not answer this one.
  form.addEventListener(
    'click',
    (event) => {
      if (event.detail < 2 || !(event.target instanceof HTMLButtonElement)) return;
      event.preventDefault();
      event.stopPropagation();
    },
    { capture: true },
  );
  return new Promise((resolve) => {
    // The event of a previous dialog may arrive after this one has opened.
    dialog.onclose = () => dialog.open || resolve(undefined);
    form.onsubmit = async (event) => {
      event.preventDefault();
      if (form.ariaBusy) return;
      form.ariaBusy = 'true';
      try {
        resolve(await submit(valuesOf(form)));
      } catch (error) {
        failure.textContent = error instanceof RpcError ? error.message : 'The daemon does not respond.';
        failure.hidden = false;
        form.ariaBusy = null;
      }
    };
  });
}
