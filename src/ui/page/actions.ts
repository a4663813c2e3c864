/** The buttons that change a VM, what pressing one does, and what has come of it. */
import type { ActionView, IsoImages, TransferResult, VmView } from '../schemas.js';
import { get, messageOf, post } from './client.js';
import { confirmed } from './dialog.js';
import { html, part, show, type Tone } from './dom.js';
import { clock, listed } from './format.js';
import { actionLabels, type Offer, type OfferName, offerOf } from './offers.js';

/** `subject`: as for `offerOf`. `about`: its name for people. */
export type Button = (name: OfferName, subject?: string, about?: string) => Element;

/**
 * A disabled one keeps the focus, and shows its reason when it is pressed. `locked`: why this page may change
 * nothing.
 */
export function buttonsOf(vm: VmView, locked: string | null): Button {
  return (name, subject = '', about = subject) => {
    const { label, whyNot } = offerOf(vm, name, subject);
    const why = locked ?? whyNot;
    const attributes = {
      ...{ 'data-action': name, 'data-subject': subject, 'data-about': about },
      ...{ 'aria-disabled': String(why !== null), title: why ?? false },
      ...{ 'aria-label': about !== '' && `${label}: ${about}` },
    };
    return html('button', attributes, label);
  };
}

export function actionLine({ name, state, startedAt, detail, error }: ActionView): Element {
  const tone: Tone = state === 'failed' ? 'bad' : 'accent';
  const outcome = { running: 'in progress', done: 'done', failed: 'failed' }[state];
  const more = [detail, error === null ? '' : `${error.code}: ${error.message}`].filter((one) => one !== '');
  const head = `${clock(startedAt)} ${actionLabels[name]} ${outcome}`;
  return html('p', { 'data-tone': tone }, more.length === 0 ? head : `${head}: ${more.join('; ')}`);
}

export function notify(text: string, tone: Tone = 'none'): void {
  part('notice').dataset['tone'] = tone;
  show(part('notice'), text === '' ? null : text);
}

/** `current`: the VM as it is by then, since a dialog may stay open for long. */
export async function press(button: HTMLElement, current: () => VmView | undefined): Promise<void> {
  const vm = current();
  const { action, subject = '', about = '' } = button.dataset;
  if (vm === undefined || action === undefined) return;
  if (button.ariaDisabled === 'true') return notify(`${button.title}.`);
  notify('');
  const name = action as OfferName;
  const offer = offerOf(vm, name, subject);
  try {
    const field = await fieldOf(name);
    const question = questionOf(name, offer.label, vm.name, about);
    if (offer.consequence !== undefined && !(await confirmed(question, offer, field))) return;
    const now = current();
    if (now?.id !== vm.id || JSON.stringify(offerOf(now, name, subject)) !== JSON.stringify(offer))
      throw new Error('its state has changed meanwhile, so nothing was done');
    if (name === 'transfer') await transfer(vm, subject);
    else await post(`/vms/${vm.id}/${name}`, inputOf(name, offer, subject, field?.control.value ?? ''));
  } catch (error) {
    notify(`${clock(Date.now())} ${vm.name}: ${messageOf(error)}`, 'bad');
  }
}

function questionOf(name: OfferName, label: string, vm: string, about: string): string {
  const questions: Partial<Record<OfferName, string>> = {
    transfer: `Make ${about} the primary of ${vm}?`,
    snapshot: `Take a snapshot of ${vm}`,
    revert: `Revert ${vm} to ${about}?`,
    insert: `Insert an image into ${about} of ${vm}`,
    eject: `Eject the image from ${about} of ${vm}?`,
  };
  return questions[name] ?? `${label} ${vm}?`;
}

async function fieldOf(name: OfferName): Promise<Parameters<typeof confirmed>[2]> {
  if (name === 'snapshot') {
    const value = `snapshot-${new Date().toISOString().slice(0, 19).replaceAll(/[-:]/g, '')}Z`;
    const title = 'A letter, then up to 63 letters, digits, dots, dashes and underscores';
    const control = html('input', {
      value,
      title,
      required: true,
      pattern: String.raw`[A-Za-z][\w.\-]{0,63}`,
    });
    return { label: 'Name', control: control as HTMLInputElement };
  }
  if (name !== 'insert') return null;
  const { images, directories } = await get<IsoImages>('/images');
  if (images.length === 0) throw new Error(`there is no ISO image in ${listed(directories, 'or')}`);
  const control = html('select', {}, ...images.map((path) => html('option', { value: path }, path)));
  return { label: 'Image', control: control as HTMLSelectElement };
}

function inputOf(name: OfferName, offer: Offer, subject: string, typed: string): object {
  const inputs: Partial<Record<OfferName, object>> = {
    start: subject === '' ? {} : { node: subject },
    shutdown: { force: offer.cutsPower },
    snapshot: { name: typed },
    revert: { point: subject },
    insert: { drive: subject, iso: typed },
    eject: { drive: subject },
  };
  return inputs[name] ?? {};
}

async function transfer({ id, name }: VmView, to: string): Promise<void> {
  notify(`Transferring the leadership of ${name} to ${to}…`, 'accent');
  const { from, transferred } = await post<TransferResult>(`/vms/${id}/transfer-leader`, { to });
  const outcome = transferred ? `${from} transferred leadership to ${to}` : `${to} was the primary already`;
  notify(`${clock(Date.now())} ${name}: ${outcome}`, 'accent');
}
