/** The top of a VM's page: its state, whether it serves, what it would survive, and what to do. */
import type { VmView } from '../schemas.js';
import { type Answer, serviceAnswer, survivalAnswer } from './answers.js';
import { type Child, html } from './dom.js';
import { falconCommand, sentence } from './format.js';
import { lookOf, stateIcon, stateName } from './states.js';

export function summary(vm: VmView): Element {
  return banner(
    vm,
    html('dl', { class: 'answers' }, answer(serviceAnswer(vm)), answer(survivalAnswer(vm)), nextStep(vm)),
  );
}

export function banner(vm: Pick<VmView, 'health' | 'standby'>, body: Child = null): Element {
  const look = lookOf(vm);
  return html(
    'div',
    { class: 'summary', 'data-tone': look.tone, 'data-state': stateName(vm) },
    html(
      'div',
      { class: 'banner' },
      stateIcon(look),
      html('strong', {}, stateName(vm)),
      html('p', {}, sentence(vm.health.reason)),
    ),
    body,
  );
}

function answer({ question, short, more }: Answer, ...rest: readonly Child[]): Element {
  return html(
    'div',
    {},
    html('dt', {}, question),
    html('dd', {}, html('p', { class: 'short' }, short), more === '' ? null : html('p', {}, more), ...rest),
  );
}

function nextStep({ health, outage, schedule, standby, guest, directory }: VmView): Element {
  const { state, action, remedy } = health;
  const question = 'What should I do?';
  if (standby !== null) {
    const more = 'If the first site is lost, promote this one:';
    return answer({ question, short: 'Nothing', more }, command(falconCommand('up', directory, '--promote')));
  }
  if (action !== undefined) {
    const [, prose = action, quoted = null] = /^(.*:) (falcon (?:(?!\. ).)*)$/.exec(action) ?? [];
    const more = quoted === null ? `${prose}.` : prose;
    return answer(
      { question, short: 'Repair the fault', more },
      command(quoted),
      remedy && html('p', {}, 'Then run:'),
      command(remedy),
    );
  }
  if (remedy?.startsWith('falcon up ') === true) {
    const short = state === 'STOPPED' ? 'Start it' : 'Start the missing replicas';
    return answer({ question, short, more: 'Use the button, or run:' }, command(remedy));
  }
  if (remedy?.endsWith(' --watch') === true || outage?.resumes === 'soon')
    return answer({ question, short: 'Wait', more: 'Falcon is recovering by itself.' });
  if (remedy !== null) return answer({ question, short: 'Run this command', more: '' }, command(remedy));
  if (state === 'UNKNOWN')
    return answer({ question, short: 'Check on a host', more: '' }, command('falcon list'));
  const lacksBackups = schedule?.state === 'none' && guest !== null && guest.disks.length > 0;
  if (lacksBackups)
    return answer({
      question,
      short: 'Schedule backups',
      more: 'Replicas do not bring back deleted or damaged data.',
    });
  return answer({ question, short: 'Nothing', more: 'No repair is needed.' });
}

export function command(text: string | null): Element | null {
  return text === null ? null : html('code', { class: 'command' }, text);
}
