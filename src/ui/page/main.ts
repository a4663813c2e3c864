/** The live page: polls the API and draws what it returns. Without a fresh response, everything is shown as unknown. */
import type {
  ActionName,
  LatencyView,
  Overview,
  PointsView,
  TimelineView,
  TransferResult,
  VmView,
} from '../schemas.js';
import { actionButtons, actionLine, actionWords } from './actions.js';
import { latencyCharts } from './chart.js';
import { get, messageOf, post, takeToken } from './client.js';
import { ConsolePanel } from './console.js';
import { DisplayPanel } from './display.js';
import { html, part, show } from './dom.js';
import type { Tone } from './dom.js';
import { clock, sentence } from './format.js';
import { hostCard } from './hosts.js';
import { drawPoints } from './points.js';
import { Poll } from './poll.js';
import { healthBanner, vmLink, vmTitle, withoutStatus } from './protection.js';
import { eventTable } from './timeline.js';

const drawEveryMs = 1000;

/** What is polled for the VM that is shown. */
interface Shown {
  readonly id: string;
  readonly timeline: Poll<TimelineView>;
  readonly latency: Poll<LatencyView>;
  readonly points: Poll<PointsView>;
  console: ConsolePanel | null;
  display: DisplayPanel | null;
}

takeToken();
const overview = new Poll(() => get<Overview>('/vms'), draw);
let shown: Shown | null = null;
let transferring = false;

function vms(): readonly VmView[] {
  const { last, problem, lastAt } = overview;
  if (last === null || problem === null) return last?.vms ?? [];
  return last.vms.map((vm) => withoutStatus(vm, `${problem}. The last update was at ${clock(lastAt)}`));
}

/** The page stays with its VM when others appear or disappear. */
function selectedVm(all: readonly VmView[]): VmView | undefined {
  const id = new URLSearchParams(location.hash.slice(1)).get('vm') ?? shown?.id;
  return id === undefined ? all[0] : all.find((vm) => vm.id === id);
}

function follow(id: string): Shown {
  if (shown?.id === id) return shown;
  shown?.timeline.stop();
  shown?.latency.stop();
  shown?.points.stop();
  shown?.console?.close();
  shown?.display?.close();
  notify('', 'none');
  shown = {
    id,
    timeline: new Poll(() => get(`/vms/${id}/events`), draw),
    latency: new Poll(() => get(`/vms/${id}/latency`), draw),
    points: new Poll(() => get(`/vms/${id}/points`), draw),
    console: null,
    display: null,
  };
  return shown;
}

function draw(): void {
  const all = vms();
  const vm = selectedVm(all);
  const { last, problem } = overview;
  show(part('vms'), ...all.map((one) => vmLink(one, one === vm)));
  show(part('mode'), last && `${last.writable ? 'Writes allowed' : 'Read-only'}\nVersion ${last.version}`);
  part('details').hidden = vm === undefined;
  if (vm !== undefined) return drawVm(vm);
  for (const id of ['actions', 'action', 'backups']) show(part(id));
  const absent = all.length === 0 ? 'no VM is known on this machine' : 'the VM is not known on this machine';
  show(part('title'), html('h1', {}, 'Falcon'));
  show(part('health'), healthBanner({ state: 'UNKNOWN', reason: problem ?? absent, remedy: null }));
}

function drawVm(vm: VmView): void {
  const { timeline, latency, points, console, display } = follow(vm.id);
  const writable = overview.last?.writable === true;
  const locked = !writable
    ? 'Start falcon ui with --allow-writes'
    : transferring
      ? 'A transfer is in progress'
      : null;
  document.title = `${vm.name} · Falcon`;
  show(part('title'), ...vmTitle(vm));
  show(part('actions'), ...actionButtons(vm, writable ? null : locked));
  show(part('health'), healthBanner(vm.health));
  show(part('action'), vm.action && actionLine(vm.action));
  show(part('backups'), ...(vm.backups ?? []).map((line) => html('span', {}, sentence(line))));
  show(part('hosts'), ...vm.hosts.map((host) => hostCard(vm, host, locked)));
  show(part('charts'), ...latencyCharts(latency.problem ?? latency.last ?? ''));
  const gaps = timeline.problem ?? timeline.last?.gaps.join('; ') ?? '';
  show(part('gaps'), gaps === '' ? null : `Incomplete: ${gaps}`);
  show(part('timeline'), timeline.last && eventTable(timeline.last.events));
  drawPoints(points);
  part('console').hidden = vm.guest === null;
  show(part('attach'), console === null ? 'Open console' : 'Close console');
  part('display').hidden = vm.guest?.display !== true;
  part('screen').hidden = display === null;
  part('keys').hidden = display === null || !writable;
  show(part('view'), display === null ? 'Open display' : 'Close display');
}

function notify(text: string, tone: Tone): void {
  part('notice').dataset['tone'] = tone;
  show(part('notice'), text === '' ? null : text);
}

function confirmed(question: string, consequence: string, label: string): Promise<boolean> {
  const dialog = part('confirm') as HTMLDialogElement;
  show(part('question'), question);
  show(part('consequence'), consequence);
  show(part('agree'), label);
  dialog.returnValue = '';
  dialog.showModal();
  return new Promise((resolve) => (dialog.onclose = () => resolve(dialog.returnValue === 'confirm')));
}

async function transfer({ id, name }: VmView, to: string): Promise<void> {
  const consequence = 'Clients keep their connections and see a short pause.';
  if (!(await confirmed(`Make ${to} the primary of ${name}?`, consequence, 'Transfer leadership'))) return;
  transferring = true;
  notify(`Transferring the leadership of ${name} to ${to}…`, 'accent');
  draw();
  try {
    const { from, transferred } = await post<TransferResult>(`/vms/${id}/transfer-leader`, { to });
    const outcome = transferred ? `${from} transferred leadership to ${to}` : `${to} was the primary already`;
    notify(`${clock(Date.now())} ${name}: ${outcome}`, 'accent');
  } catch (error) {
    notify(`${clock(Date.now())} ${name}: ${messageOf(error)}`, 'bad');
  }
  transferring = false;
  draw();
}

async function act({ id, name }: VmView, action: ActionName): Promise<void> {
  const { label, warning } = actionWords[action];
  if (warning !== null && !(await confirmed(`${label} ${name}?`, warning, label))) return;
  notify('', 'none');
  await post(`/vms/${id}/${action}`, {}).catch((error: unknown) =>
    notify(`${clock(Date.now())} ${name}: ${messageOf(error)}`, 'bad'),
  );
}

part('actions').addEventListener('click', ({ target }) => {
  const action = target instanceof HTMLButtonElement ? target.dataset['action'] : undefined;
  const vm = selectedVm(vms());
  if (action !== undefined && vm !== undefined) void act(vm, action as ActionName);
});
part('view').addEventListener('click', () => {
  if (shown === null) return;
  shown.display?.close();
  shown.display =
    shown.display === null ? new DisplayPanel(shown.id, overview.last?.writable === true) : null;
  draw();
});
part('keys').addEventListener('click', () => shown?.display?.pressCtrlAltDel());
part('hosts').addEventListener('click', ({ target }) => {
  const to = target instanceof HTMLButtonElement ? target.dataset['transfer'] : undefined;
  const vm = selectedVm(vms());
  if (to !== undefined && vm !== undefined) void transfer(vm, to);
});
part('attach').addEventListener('click', () => {
  if (shown === null) return;
  shown.console?.close();
  shown.console =
    shown.console === null ? new ConsolePanel(shown.id, overview.last?.writable === true) : null;
  draw();
});
addEventListener('hashchange', () => {
  takeToken();
  draw();
});
// Data age without any response, as in a tab that the browser had frozen.
document.addEventListener('visibilitychange', draw);
setInterval(draw, drawEveryMs);
draw();
