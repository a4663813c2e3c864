/** The owner's questions about a VM, and their answers in words. */
import type { OutageView, VmView } from '../schemas.js';
import { age, listed, plural } from './format.js';

export interface Answer {
  readonly question: string;
  readonly short: string;
  readonly more: string;
}

const causeNames: Readonly<Partial<Record<OutageView['cause'], string>>> = {
  stopped: 'Shut down',
  booting: 'Booting',
  failover: 'Failing over',
  replaced: 'Replaced by another site',
};

const repairs: Readonly<Partial<Record<OutageView['cause'], string>>> = {
  'no-majority': 'a majority of its hosts is connected',
  'no-replica': 'a majority of its hosts is connected',
  waiting: 'the host with its newest state is back',
  held: 'a backup is in sync',
  disconnected: 'its host is back on the LAN',
};

export function serviceAnswer({ primary, outage, standby }: VmView): Answer {
  const question = 'Is it serving?';
  if (standby !== null)
    return { question, short: 'Not at this site', more: `This standby follows ${standby.from}.` };
  if (outage === null && primary === null)
    return { question, short: 'Not known', more: 'It may be serving. This page has no current status.' };
  if (outage === null) return { question, short: `Serving on ${primary}`, more: 'Clients get responses.' };
  const elsewhere = outage.mayServeElsewhere
    ? ' If the other hosts reach each other, it may be serving there.'
    : '';
  return {
    question,
    short: causeNames[outage.cause] ?? 'Not serving',
    more: `${resumption(outage)}${elsewhere}`,
  };
}

function resumption({ cause, resumes }: OutageView): string {
  if (cause === 'replaced')
    return 'Another site has taken its repository. It serves here again after a failback.';
  if (resumes === 'soon') return 'It will serve by itself shortly.';
  if (resumes === 'never')
    return `It will not continue by itself: ${cause === 'stopped' ? 'it has' : 'its replicas have'} to be started.`;
  return `It will continue by itself once ${repairs[cause] ?? 'the fault is gone'}.`;
}

export function survivalAnswer({ failures, outage, standby }: VmView): Answer {
  if (standby !== null) return lagAnswer(standby.lagSeconds);
  if (outage !== null) return memoryAnswer(outage);
  const question = 'What would it survive?';
  if (failures === null) return { question, short: 'Not known', more: 'Do not count on its protection.' };
  const { tolerated, designed } = failures;
  if (tolerated === 0) {
    const more =
      designed === 0
        ? 'It is on too few hosts to survive the failure of one.'
        : 'The next failure can stop it, and lose its memory.';
    return { question, short: '0 host failures', more };
  }
  const instead = tolerated < designed ? ` With all hosts healthy it survives ${designed}.` : '';
  return {
    question,
    short: plural(tolerated, 'host failure'),
    more: `It would keep its memory and connections.${instead}`,
  };
}

function lagAnswer(lagSeconds: number | null): Answer {
  const question = 'How far behind is it?';
  if (lagSeconds === null)
    return { question, short: 'Not updated yet', more: 'It has not received a point.' };
  return {
    question,
    short: age(1000 * lagSeconds),
    more: 'A promotion now would lose the writes of that time.',
  };
}

function memoryAnswer({ memory, keptOn }: OutageView): Answer {
  const where = keptOn.length === 0 ? '' : ` on ${listed(keptOn)}`;
  const answers = {
    kept: [`Kept${where}`, 'Its programs will continue where they were.'],
    replicated: [
      `A replica is kept${where}`,
      'It continues from there, unless another host has a newer one.',
    ],
    lost: ['Not kept', 'It boots from its disks.'],
    unknown: ['Not known', 'It is kept if an absent host still runs. If not, the VM boots from its disks.'],
  } as const;
  const [short, more] = answers[memory];
  return { question: 'Is its memory kept?', short, more };
}
