/** The VM's size, uptime, addresses and devices. */
import type { GuestView, VmView } from '../schemas.js';
import type { Button } from './actions.js';
import { type Child, html } from './dom.js';
import { age, size } from './format.js';

type Fact = readonly [term: string, ...value: Child[]];

const mebibyte = 1024 ** 2;

export function machineFacts(vm: VmView, guest: GuestView, button: Button): Element {
  const uptimeMs = vm.usage?.uptimeMs ?? null;
  const facts: Fact[] = [
    [
      'Uptime',
      uptimeMs === null ? note(vm.outage?.memory === 'lost' ? 'Not running' : 'Not known') : age(uptimeMs),
    ],
    ['Size', `${guest.cpus} vCPU, ${size(guest.memoryMiB * mebibyte)} of memory`],
    ['Addresses', ...addresses(vm, guest)],
    [
      'Disks',
      ...guest.disks.map(({ name, sizeMiB, bus }) => line(name, size(sizeMiB * mebibyte), note(bus))),
    ],
    ['NICs', ...guest.nics.map(({ name, mac, bridges }) => line(name, mac, note(bridges.join(', '))))],
    [
      'CD-ROM',
      ...guest.cdroms.map(({ name, image }) =>
        line(
          name,
          image ?? note('empty'),
          html('span', { class: 'end' }, button(image === null ? 'insert' : 'eject', name)),
        ),
      ),
    ],
  ];
  if (guest.pending.length > 0) facts.push(['At next boot', ...guest.pending.map((change) => line(change))]);
  return factList([...facts, ['Directory', vm.directory]]);
}

function addresses({ usage }: VmView, guest: GuestView): Element[] {
  const reported = usage?.addresses ?? [];
  if (reported.length > 0)
    return reported.map((one) => line(`${one.address}/${one.prefix}`, note(one.interface)));
  return guest.nics.flatMap(({ address }) => (address === null ? [] : line(address, note('as configured'))));
}

function factList(facts: readonly Fact[]): Element {
  const items = facts.map(([term, ...value]) =>
    html('div', {}, html('dt', {}, term), html('dd', {}, ...(value.length > 0 ? value : [note('None')]))),
  );
  return html('dl', { class: 'facts' }, ...items);
}

function line(...parts: readonly (Element | string)[]): Element {
  return html(
    'div',
    { class: 'line' },
    ...parts.map((one) => (typeof one === 'string' ? html('span', {}, one) : one)),
  );
}

function note(text: string): Element {
  return html('span', { class: 'muted' }, text);
}
