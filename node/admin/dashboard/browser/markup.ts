/** HTML in which all values are escaped. */
export class Markup {
  readonly text: string;

  constructor(text: string) {
    this.text = text;
  }
}

/** A value in a template. `null`, `undefined` and `false` produce no output. */
export type MarkupContent = Markup | string | number | false | null | undefined | readonly MarkupContent[];

/** Template tag that escapes all values but markup, because URLs and names come from clients and peers. */
export const html = (parts: TemplateStringsArray, ...values: MarkupContent[]): Markup =>
  new Markup(String.raw({ raw: parts }, ...values.map(serialize)));

function serialize(value: MarkupContent): string {
  if (value instanceof Markup) return value.text;
  if (Array.isArray(value)) return value.map(serialize).join('');
  if (value === false || value === null || value === undefined) return '';
  return String(value).replace(/[&<>"']/g, (character) => `&#${character.charCodeAt(0)};`);
}
