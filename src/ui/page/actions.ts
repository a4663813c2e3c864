/** The buttons that start, shut down, reboot and back up a VM, and what has come of the last one. */
import type { ActionName, ActionView, VmView } from '../schemas.js';
import { html } from './dom.js';
import type { Tone } from './dom.js';
import { clock } from './format.js';

interface Words {
  readonly label: string;
  /** What the confirmation says; null: there is none. */
  readonly warning: string | null;
}

export const actionWords: Readonly<Record<ActionName, Words>> = {
  start: { label: 'Start', warning: null },
  shutdown: {
    label: 'Shut down',
    warning:
      'Clients lose their connections. If the guest ignores its power button, its power is cut. All replicas stop.',
  },
  reboot: { label: 'Reboot', warning: 'Clients lose their connections until the guest has booted.' },
  backup: { label: 'Back up', warning: null },
};

/** null: it can be done now. */
function whyNot(
  { health: { state }, action, backups, hosts, primary }: VmView,
  name: ActionName,
): string | null {
  if (action?.state === 'running' && (action.name !== 'backup' || name === 'backup'))
    return `${actionWords[action.name].label} is in progress`;
  if (state === 'UNKNOWN') return 'The state of the VM is not known';
  const replicasRun = hosts.some(({ replica }) => replica !== null);
  if (name === 'start') return state === 'STOPPED' || !replicasRun ? null : 'The VM is started';
  if (name === 'shutdown') return replicasRun ? null : 'The VM is stopped';
  if (primary === null) return 'No primary runs';
  if (name === 'reboot') return state === 'STOPPED' ? 'The VM is stopped' : null;
  return backups === null ? 'Set a target with falcon schedule' : null;
}

/** `locked`: why this page may change nothing. */
export function actionButtons(vm: VmView, locked: string | null): Element[] {
  const names =
    vm.guest === null ? (['start', 'shutdown'] as const) : (Object.keys(actionWords) as ActionName[]);
  return names.map((name) => {
    const why = locked ?? whyNot(vm, name);
    return html(
      'button',
      { 'data-action': name, disabled: why !== null, title: why ?? false },
      actionWords[name].label,
    );
  });
}

export function actionLine({ name, state, startedAt, detail, error }: ActionView): Element {
  const tone: Tone = state === 'failed' ? 'bad' : 'accent';
  const outcome = { running: 'in progress', done: 'done', failed: 'failed' }[state];
  const more = [detail, error === null ? '' : `${error.code}: ${error.message}`].filter((one) => one !== '');
  const head = `${clock(startedAt)} ${actionWords[name].label} ${outcome}`;
  return html('p', { 'data-tone': tone }, more.length === 0 ? head : `${head}: ${more.join('; ')}`);
}
