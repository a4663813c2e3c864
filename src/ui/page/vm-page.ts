/** The page of one VM: what is polled for it, its console and display, and the drawing of its parts. */
import type { LatencyView, PointsView, TimelineView, UsageView, VmView } from '../schemas.js';
import { actionLine, type Button, buttonsOf, notify } from './actions.js';
import { get } from './client.js';
import { ConsolePanel } from './console.js';
import { replicaTables } from './details.js';
import { DisplayPanel } from './display.js';
import { part, show } from './dom.js';
import { hostCard } from './hosts.js';
import { latencyCharts } from './latency.js';
import { machineFacts } from './machine.js';
import { drawPoints, scheduleFacts } from './points.js';
import { Poll } from './poll.js';
import { summary } from './summary.js';
import { eventTable } from './timeline.js';
import { usageCharts } from './usage.js';

export class VmPage {
  readonly id: string;
  private readonly timeline: Poll<TimelineView>;
  private readonly latency: Poll<LatencyView>;
  private readonly usage: Poll<UsageView>;
  private readonly points: Poll<PointsView>;
  /** The action whose message the user has closed. */
  private dismissed = '';
  private console: ConsolePanel | null = null;
  private display: DisplayPanel | null = null;

  constructor(id: string, changed: () => void) {
    this.id = id;
    this.timeline = new Poll(() => get(`/vms/${id}/events`), changed);
    this.latency = new Poll(() => get(`/vms/${id}/latency`), changed);
    this.usage = new Poll(() => get(`/vms/${id}/usage`), changed);
    this.points = new Poll(() => get(`/vms/${id}/points`), changed);
  }

  close(): void {
    for (const poll of [this.timeline, this.latency, this.usage, this.points]) poll.stop();
    this.console?.close();
    this.display?.close();
    notify('');
  }

  toggleConsole(writable: boolean): void {
    this.console?.close();
    this.console = this.console === null ? new ConsolePanel(this.id, writable) : null;
  }

  toggleDisplay(writable: boolean): void {
    this.display?.close();
    this.display = this.display === null ? new DisplayPanel(this.id, writable) : null;
  }

  dismiss(vm: VmView | undefined): void {
    this.dismissed = JSON.stringify(vm?.action ?? null);
    notify('');
  }

  pressCtrlAltDel(): void {
    this.display?.pressCtrlAltDel();
  }

  draw(vm: VmView, writable: boolean): void {
    const { timeline, latency } = this;
    const button = buttonsOf(
      vm,
      writable ? null : 'This page is read-only. Start falcon ui with --allow-writes',
    );
    show(part('actions'), button('start'), vm.guest && button('reboot'), button('shutdown'));
    show(part('health'), summary(vm));
    const action = JSON.stringify(vm.action) === this.dismissed ? null : vm.action;
    show(part('action'), action && actionLine(action));
    show(part('hosts'), ...vm.hosts.map((host) => hostCard(vm, host, button)));
    this.drawGuest(vm, button, writable);
    const gaps = timeline.problem ?? timeline.last?.gaps.join('; ') ?? '';
    show(part('gaps'), gaps === '' ? null : `Incomplete: ${gaps}`);
    show(part('timeline'), timeline.last && eventTable(timeline.last.events));
    show(part('charts'), ...latencyCharts(latency.problem ?? latency.last ?? ''));
    show(part('replicas'), ...replicaTables(vm));
  }

  private drawGuest(vm: VmView, button: Button, writable: boolean): void {
    const { guest } = vm;
    const { usage, points, console, display } = this;
    part('guest').hidden = guest === null;
    if (guest === null) return;
    show(part('usage'), ...usageCharts(usage.problem ?? usage.last ?? '', guest));
    show(part('machine'), machineFacts(vm, guest, button));
    part('backup').hidden = guest.disks.length === 0 || vm.standby !== null;
    show(part('backup-actions'), button('snapshot'), button('backup'));
    show(part('backups'), ...scheduleFacts(vm, points));
    drawPoints(points, button);
    show(part('attach'), console === null ? 'Open console' : 'Close console');
    part('console-hint').hidden = console === null;
    part('display').hidden = !guest.display;
    part('screen').hidden = part('display-hint').hidden = display === null;
    part('keys').hidden = display === null || !writable;
    show(part('view'), display === null ? 'Open display' : 'Close display');
  }
}
