import type { Markup } from './markup.ts';

/** Returns an element of `index.html`. */
export function byId<T extends Element>(id: string, type: new () => T): T {
  const element = document.getElementById(id);
  if (!(element instanceof type)) throw new TypeError(`the page has no ${type.name} #${id}`);
  return element;
}

/** Returns the fields of a form, without surrounding spaces. */
export const valuesOf = (form: HTMLFormElement): Record<string, string> =>
  Object.fromEntries([...new FormData(form)].map(([name, value]) => [name, String(value).trim()]));

/** Sets the content of an element. Changes only the nodes that differ, so focus, selection and open menus stay. */
export function render(element: Element, markup: Markup): void {
  const template = document.createElement('template');
  template.innerHTML = markup.text;
  const link = element.querySelector('a:focus')?.getAttribute('href');
  patchChildren(element, template.content);
  // If rows have moved, the focused element now links to something else.
  if (link && document.activeElement?.getAttribute('href') !== link)
    element.querySelector<HTMLElement>(`a[href="${CSS.escape(link)}"]`)?.focus({ preventScroll: true });
}

function patchChildren(parent: Element, wanted: Node): void {
  const children = [...wanted.childNodes];
  while (parent.childNodes.length > children.length) parent.lastChild?.remove();
  for (const [index, next] of children.entries()) {
    const current = parent.childNodes[index];
    if (!current) parent.append(next);
    else if (!current.isEqualNode(next)) patch(current, next);
  }
}

function patch(current: ChildNode, next: ChildNode): void {
  if (!(current instanceof Element && next instanceof Element && current.tagName === next.tagName)) {
    current.replaceWith(next);
    return;
  }
  for (const name of current.getAttributeNames()) if (!next.hasAttribute(name)) current.removeAttribute(name);
  for (const { name, value } of next.attributes)
    if (current.getAttribute(name) !== value) current.setAttribute(name, value);
  patchChildren(current, next);
}
