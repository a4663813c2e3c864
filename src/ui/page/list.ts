/** The list of VMs, worst first. */
import type { VmView } from '../schemas.js';
import { serviceAnswer, survivalAnswer } from './answers.js';
import { html, table } from './dom.js';
import { age, sentence } from './format.js';
import { lastBackup } from './points.js';
import { lookOf, stateIcon, stateName } from './states.js';

export function vmList(vms: readonly VmView[]): Element {
  const sorted = vms.toSorted((a, b) => lookOf(a).rank - lookOf(b).rank || a.name.localeCompare(b.name));
  return table(
    ['Name', 'State', 'Service', 'Survives', 'Uptime', 'Last backup', 'Detail'],
    sorted.map(cellsOf),
  );
}

function cellsOf(vm: VmView): (Element | string)[] {
  const look = lookOf(vm);
  const uptimeMs = vm.usage?.uptimeMs ?? null;
  const isFine = look.tone === 'good' || stateName(vm) === 'STOPPED';
  return [
    html('a', { href: `#vm=${vm.id}`, title: vm.directory }, vm.name),
    html(
      'span',
      { class: 'state', 'data-tone': look.tone, 'data-state': stateName(vm) },
      stateIcon(look),
      stateName(vm),
    ),
    serviceAnswer(vm).short,
    vm.outage === null && vm.failures !== null ? survivalAnswer(vm).short : '',
    uptimeMs === null ? '' : age(uptimeMs),
    vm.schedule === null ? '' : lastBackup(vm.schedule),
    isFine ? '' : sentence(vm.health.reason),
  ];
}
