/** The dialog that asks before a change. */
import { html, part, show } from './dom.js';
import type { Offer } from './offers.js';

export interface Field {
  readonly label: string;
  readonly control: HTMLInputElement | HTMLSelectElement;
}

export function confirmed(question: string, offer: Offer, field: Field | null): Promise<boolean> {
  const dialog = part('confirm') as HTMLDialogElement;
  show(part('question'), question);
  show(part('consequence'), offer.consequence ?? null);
  show(part('agree'), offer.label);
  part('agree').classList.toggle('destructive', offer.isDestructive === true);
  part('field').replaceChildren(...(field === null ? [] : [html('label', {}, field.label, field.control)]));
  dialog.returnValue = '';
  dialog.showModal();
  // Enter must not confirm what the user has not read.
  (field?.control ?? part('cancel')).focus();
  if (field?.control instanceof HTMLInputElement) field.control.select();
  return new Promise((resolve) => (dialog.onclose = () => resolve(dialog.returnValue === 'confirm')));
}
