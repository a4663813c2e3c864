/** The live page: polls the API and draws what it returns. Without a fresh response, everything is shown as unknown. */
import type { Overview, VmView } from '../schemas.js';
import { press } from './actions.js';
import { get } from './client.js';
import { part, show } from './dom.js';
import { clock, shortVersions } from './format.js';
import { frameKeyboard } from './keyboard.js';
import { vmList } from './list.js';
import { Poll } from './poll.js';
import { withoutStatus } from './states.js';
import { banner } from './summary.js';
import { VmPage } from './vm-page.js';

const drawEveryMs = 1000;

const overview = new Poll(() => get<Overview>('/vms'), drawSoon);
let page: VmPage | null = null;
let isDrawDue = false;

function vms(): readonly VmView[] {
  const { last, problem, lastAt } = overview;
  if (last === null || problem === null) return last?.vms ?? [];
  return last.vms.map((vm) => withoutStatus(vm, `${problem}. The last update was at ${clock(lastAt)}`));
}

/** null: the list. The page stays with its VM when others appear or disappear. */
function selectedId(all: readonly VmView[]): string | null {
  const named = /\bvm=([\w-]*)/.exec(location.hash)?.[1];
  if (named !== undefined) return named === '' ? null : named;
  return all.length === 1 || (page !== null && history.state === 'only') ? (page?.id ?? all[0]!.id) : null;
}

function selectedVm(all = vms()): VmView | undefined {
  const id = selectedId(all);
  return all.find((vm) => vm.id === id);
}

const isWritable = (): boolean => overview.last?.writable === true;

function draw(): void {
  const all = vms();
  const vm = selectedVm(all);
  const { last } = overview;
  if (page?.id !== vm?.id) {
    page?.close();
    page = vm === undefined ? null : new VmPage(vm.id, drawSoon);
    // Remembers that this entry of the history shows a VM without naming it.
    if (vm !== undefined && all.length === 1) history.replaceState('only', '');
  }
  document.title = vm === undefined ? 'Falcon' : `${vm.name} · Falcon`;
  show(part('title'), vm?.name ?? 'Virtual machines');
  show(part('mode'), last && `${last.writable ? '' : 'Read-only · '}Version ${shortVersions(last.version)}`);
  part('all').hidden = all.length < 2 || selectedId(all) === null;
  part('details').hidden = vm === undefined;
  part('list').hidden = vm !== undefined || all.length === 0;
  show(part('list'), vm === undefined ? vmList(all) : null);
  if (vm === undefined) drawWithoutVm(all);
  else page?.draw(vm, isWritable());
  part('dismiss').hidden = !part('action').hasChildNodes() && !part('notice').hasChildNodes();
}

function drawWithoutVm(all: readonly VmView[]): void {
  for (const id of ['actions', 'action']) show(part(id));
  const absent = selectedId(all) === null ? null : 'the VM is not known on this machine';
  const reason = overview.problem ?? (all.length === 0 ? 'no VM is known on this machine' : absent);
  show(
    part('health'),
    reason && banner({ health: { state: 'UNKNOWN', reason, remedy: null }, standby: null }),
  );
}

/** Several polls end at about the same time. */
function drawSoon(): void {
  if (isDrawDue) return;
  isDrawDue = true;
  requestAnimationFrame(() => {
    isDrawDue = false;
    draw();
  });
}

function onClick(id: string, handle: () => void): void {
  part(id).addEventListener('click', () => {
    handle();
    draw();
  });
}

document.addEventListener('click', ({ target }) => {
  if (target instanceof HTMLButtonElement) void press(target, selectedVm);
});
onClick('attach', () => page?.toggleConsole(isWritable()));
onClick('view', () => page?.toggleDisplay(isWritable()));
onClick('dismiss', () => page?.dismiss(selectedVm()));
onClick('keys', () => page?.pressCtrlAltDel());
for (const id of ['terminal', 'screen']) frameKeyboard(part(id));
addEventListener('hashchange', () => {
  draw();
  part('title').focus();
});
// Data age without any response, as in a tab that the browser had frozen.
document.addEventListener('visibilitychange', draw);
setInterval(draw, drawEveryMs);
draw();
